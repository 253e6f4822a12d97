/** Matches the columns of a table with the fields of a state, and makes a session of each row. */
import { didYouMean, MycnetError, printableJson, textOf } from "../../../core/mod.ts";
import { fromJsonValue, toJsonValue } from "../../../plugins/shared/http/json_values.ts";
import { wrappedText } from "./import_mongo.ts";
import { checkNotRounded, checkSafeInteger, type Conventions } from "./import_scalars.ts";
import type { Shape } from "./import_shapes.ts";
import { badValue, readCell, readJsonValue } from "./import_values.ts";

/** How to read the rows of a file. */
export interface RowRules {
  readonly shape: Shape;
  readonly stateVersion: number;
  readonly keyColumn: string;
  /** The columns to leave out. */
  readonly skipped: readonly string[];
  readonly renamed: readonly (readonly [column: string, field: string])[];
  readonly conventions: Conventions;
}

interface Column {
  readonly name: string;
  /** Undefined if it is not stored in the state. */
  readonly field: string | undefined;
  readonly isRequired: boolean;
}

/** Names match whatever their case and word separators: `is_banned` is `isBanned`. */
function folded(name: string): string {
  return name.normalize().toLowerCase().replace(/[\s_-]/g, "");
}

/** Returns the name that is meant, if any. @throws if several are as close. */
function findName(wanted: string, names: readonly string[]): string | undefined {
  if (names.includes(wanted)) return wanted;
  const [match, other] = names.filter((it) => folded(it) === folded(wanted));
  if (other === undefined) return match;
  const meanings = `${printableJson(match)} or ${printableJson(other)}`;
  throw new Error(
    `${printableJson(wanted)} may mean ${meanings}; spell it exactly, or use --rename`,
  );
}

/** True if one of the names is that of the keys' column. */
export function hasKeyColumn({ keyColumn }: RowRules, names: readonly string[]): boolean {
  return names.some((it) => folded(it) === folded(keyColumn));
}

/**
 * Checks that the options name only columns that the file has.
 * @throws `usage`.
 */
export function checkNamedColumns(
  { skipped, renamed }: Pick<RowRules, "skipped" | "renamed">,
  names: readonly string[],
): void {
  const present = new Set(names.map(folded));
  const named = { skip: skipped, rename: renamed.map(([column]) => column) };
  for (const [option, columns] of Object.entries(named)) {
    const absent = columns.find((it) => !present.has(folded(it)));
    if (absent === undefined) continue;
    const problem = `the file has no ${labelOf(absent)}${didYouMean(absent, [...names])}`;
    throw new MycnetError("usage", `--${option}: ${problem}`);
  }
}

/** The columns of a header, or the names in a row of JSON. */
export class Columns {
  readonly #rules: RowRules;
  readonly #columns: readonly Column[];
  readonly #keyAt: number;

  /** @throws if the key's column is missing, a column has no field, or a required field no column. */
  constructor(names: readonly string[], rules: RowRules) {
    const keyName = findName(rules.keyColumn, names);
    if (keyName === undefined) {
      const found = names.slice(0, 20).map((it) => printableJson(it.slice(0, 40))).join(", ");
      throw new Error(
        `there is no column ${printableJson(rules.keyColumn)} among ${found}; ` +
          "name the keys' column with --key",
      );
    }
    this.#rules = rules;
    this.#keyAt = names.indexOf(keyName);
    this.#columns = names.map((name, at) => {
      const field = this.#fieldOf(name, at === this.#keyAt);
      return { name, field, isRequired: field !== undefined && rules.shape.requires(field) };
    });
    const sources = new Map<string, string>();
    for (const [at, { name, field }] of this.#columns.entries()) {
      if (name === keyName && at !== this.#keyAt) throw new Error(`${labelOf(name)} comes twice`);
      if (field === undefined) continue;
      const earlier = sources.get(field);
      if (earlier !== undefined) {
        throw new Error(`${labelOf(earlier)} and ${labelOf(name)} are both the field "${field}"`);
      }
      sources.set(field, name);
    }
    const missing = [...rules.shape.fields].filter((it) =>
      !sources.has(it) && rules.shape.cannotLack(it)
    );
    if (missing.length > 0) {
      throw new Error(
        `the schema requires ${missing.map((it) => printableJson(it)).join(", ")}, which no ` +
          "column fills; add the column, use --rename COLUMN=FIELD, or give the field a default",
      );
    }
  }

  /** Returns what each column may hold; undefined for one that is not stored. */
  get shapes(): (Shape | undefined)[] {
    const { shape } = this.#rules;
    return this.#columns.map(({ field }) => field === undefined ? undefined : shape.field(field));
  }

  /** @throws unless a cell `NULL` or `null` is not stored, or is JSON. */
  refuseNullWord(at: number, word: string): void {
    const { name = "", field } = this.#columns[at] ?? {};
    if (field === undefined && at !== this.#keyAt) return;
    if (word === "null" && field !== undefined && this.#rules.shape.field(field).allows("object")) {
      return;
    }
    throw new Error(
      `${
        labelOf(name)
      } is ${word}; set --null ${word} to read that as null, or --null '\\N' to keep it`,
    );
  }

  /** Returns the line for a row of CSV. @throws with the column of a bad cell. */
  lineOfCells(cells: readonly (string | null)[], conventions: Conventions): string {
    const named = this.#columns.findLastIndex((it) => it.name !== "") + 1;
    const stray = cells.findIndex((it, at) => it && !this.#columns[at]?.name);
    if (cells.length < named) {
      throw new Error(`it has ${cells.length} cells, but the header has ${named}`);
    }
    if (stray >= 0) throw new Error(`column ${stray + 1} has a value, but no name in the header`);
    return this.#lineOf(
      cells,
      (cell, shape, isRequired) => readCell(cell, shape, isRequired, conventions),
    );
  }

  /** Returns the line for the values of a row of JSON, as `parseExactly` gives them. */
  lineOfValues(values: readonly unknown[]): string {
    return this.#lineOf(values, (value, shape, isRequired) => {
      const isAbsent = value === null && !isRequired && !shape.allows("null");
      return isAbsent ? undefined : readJsonValue(value, "JSON", shape, this.#rules.conventions);
    });
  }

  #lineOf<T>(
    row: readonly T[],
    read: (value: T, shape: Shape, isRequired: boolean) => unknown,
  ): string {
    const { shape, stateVersion } = this.#rules;
    const state: Record<string, unknown> = {};
    let key = "";
    for (const [at, { name, field, isRequired }] of this.#columns.entries()) {
      try {
        if (at === this.#keyAt) {
          key = keyOf(wrappedText(row[at]) ?? fromJsonValue(row[at], "JSON", 2));
        }
        const value = field === undefined
          ? undefined
          : read(row[at], shape.field(field), isRequired);
        if (value !== undefined) state[field!] = value;
      } catch (error) {
        throw new Error(`${labelOf(name)}: ${textOf(error)}`);
      }
    }
    return JSON.stringify({ key, stateVersion, state: toJsonValue(state, 2) });
  }

  #fieldOf(name: string, isKey: boolean): string | undefined {
    const { shape, skipped, renamed } = this.#rules;
    const isThis = (column: string): boolean => folded(column) === folded(name);
    if (name === "" || skipped.some(isThis)) return undefined;
    const newName = renamed.find(([column]) => isThis(column))?.[1];
    const wanted = newName ?? name;
    const field = findName(wanted, [...shape.fields]);
    if (field !== undefined || (isKey && newName === undefined)) return field;
    if (shape.isOpen && wanted !== "__proto__") return wanted;
    throw new Error(
      `${labelOf(name)}: the schema has no field ${printableJson(wanted)}` +
        `${didYouMean(wanted, [...shape.fields])}; use --rename COLUMN=FIELD or --skip COLUMN`,
    );
  }
}

function labelOf(column: string): string {
  return `column ${printableJson(column)}`;
}

function keyOf(value: unknown): string {
  if (typeof value === "bigint") return String(value);
  if (Number.isInteger(value)) {
    checkSafeInteger(value as number);
    return String(value);
  }
  if (value === null || value === "") throw new Error("the key is empty");
  if (typeof value !== "string") throw new Error("a key must be a text or a whole number");
  try {
    checkNotRounded(value);
  } catch (error) {
    throw badValue(value, textOf(error));
  }
  return value;
}
