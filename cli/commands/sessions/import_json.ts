/** Reads JSON as the lines of an import: exports, rows with a key column, and `backup export`. */
import { Buffer, isUtf8 } from "node:buffer";
import { isPlain, MycnetError, printableJson, type TextLine, textOf } from "../../../core/mod.ts";
import type { SessionJson, TimerJson } from "../../../plugins/shared/backup/json.ts";
import { fromJsonValue, parseJson, toJsonValue } from "../../../plugins/shared/http/json_values.ts";
import { checkNamedColumns, Columns, type RowRules } from "./import_columns.ts";
import { encodingHint } from "./import_encodings.ts";
import { parseExactly } from "./import_integers.ts";
import { syntaxProblem } from "./import_json_syntax.ts";

/** The rows of a file nearly always share a few sets of names. */
const maxRememberedColumns = 256;
const maxRememberedNames = 10_000;
/** So many lines show whether a file is an export. */
const sampleLines = 100;
const exportNames = ["key", "stateVersion", "stored", "state", "timers"];
/** When a parked timer is due in an export. */
const never = "9999-12-31T00:00:00.000Z";

/** TypeScript does not declare it yet. */
const rawJson = (JSON as JSON & { rawJSON(text: string): unknown }).rawJSON;

function parseExplaining(text: string, parse: (text: string) => unknown): unknown {
  try {
    return parse(text);
  } catch (error) {
    throw new Error(syntaxProblem(text) ?? textOf(error));
  }
}

/** Converts the text of each line. One for which `convert` returns nothing is left out. */
async function* converted(
  lines: AsyncIterable<TextLine>,
  parse: (text: string) => unknown,
  convert: (json: Record<string, unknown>) => string | undefined,
): AsyncGenerator<TextLine> {
  for await (const line of lines) {
    const { number } = line;
    try {
      if ("problem" in line) throw new Error(line.problem);
      const json = parseExplaining(line.text, parse);
      if (!isPlain(json)) throw new Error("expected a JSON object");
      const text = convert(json);
      if (text !== undefined) yield { number, text };
    } catch (error) {
      yield { number, problem: textOf(error) };
    }
  }
}

/**
 * Passes on the lines of an export.
 * @throws `usage` if its first lines are rows, of JSON or CSV.
 */
export async function* exportLines(lines: AsyncIterable<TextLine>): AsyncGenerator<TextLine> {
  let sample: TextLine[] | undefined = [];
  for await (const line of lines) {
    if (sample === undefined) yield line;
    else sample.push(line);
    if (sample?.length !== sampleLines) continue;
    yield* checkedSample(sample);
    sample = undefined;
  }
  yield* checkedSample(sample ?? []);
}

function checkedSample(lines: readonly TextLine[]): readonly TextLine[] {
  const forms = lines.map(formOf);
  if (forms.includes("export") || !forms.includes("row")) return lines;
  throw new MycnetError("usage", 'the file has rows, and no lines {"key": …, "state": …}', {
    remedy: "Name the column of the keys with --key.",
  });
}

function formOf(line: TextLine): "export" | "row" | "damaged" {
  if ("problem" in line) return "damaged";
  if (!line.text.startsWith("{")) return "row";
  try {
    const names = Object.keys(JSON.parse(line.text));
    return names.every((it) => exportNames.includes(it)) ? "export" : "row";
  } catch {
    return "damaged";
  }
}

/**
 * Converts objects whose members are a key and the fields of a state.
 * @throws `usage` at the end, for an option whose column no row has had.
 */
export async function* rowLines(
  lines: AsyncIterable<TextLine>,
  rules: RowRules,
): AsyncGenerator<TextLine> {
  const known = new Map<string, Columns>();
  const seen = new Set<string>();
  const nested = rules.skipped.filter((it) => it.includes("."));
  yield* converted(lines, parseExactly, (json) => {
    for (const path of nested) if (deleteNested(json, path.split("."))) seen.add(path);
    const names = Object.keys(json);
    if (seen.size < maxRememberedNames) names.forEach((it) => seen.add(it));
    if (names.includes("")) throw new Error("a column has no name");
    if (known.size >= maxRememberedColumns) known.clear();
    const columns = known.getOrInsertComputed(
      JSON.stringify(names),
      () => new Columns(names, rules),
    );
    return columns.lineOfValues(Object.values(json));
  });
  if (seen.size > 0 && seen.size < maxRememberedNames) checkNamedColumns(rules, [...seen]);
}

/** Deletes the field at a path, in each item of the lists on the way. Returns whether it had one. */
function deleteNested(json: unknown, path: readonly string[]): boolean {
  if (Array.isArray(json)) return json.map((it) => deleteNested(it, path)).includes(true);
  const [name, ...rest] = path;
  if (!isPlain(json) || !Object.hasOwn(json, name)) return false;
  return rest.length === 0 ? delete json[name] : deleteNested(json[name], rest);
}

/**
 * Converts the sessions of one type in the output of `mycnet backup export`.
 * @param skipped the fields to leave out of each state.
 * @param marksStored whether to say that the values have passed their transforms.
 * @throws `not_found` if it has none; `usage` if no state has had a skipped field.
 */
export async function* backupLines(
  lines: AsyncIterable<TextLine>,
  type: string,
  skipped: readonly string[],
): AsyncGenerator<TextLine> {
  const types = new Set<unknown>();
  const unused = new Set(skipped);
  yield* converted(lines, parseJson, (json) => {
    if (typeof json.kind !== "string") throw new Error("expected a line of `backup export`");
    if (json.kind !== "session") return undefined;
    types.add(json.type);
    if (json.type !== type) return undefined;
    const { key, stateVersion, state, timers = [] } = json as unknown as SessionJson;
    if (isPlain(state)) {
      for (const name of skipped) {
        if (Object.hasOwn(state, name)) unused.delete(name);
        delete state[name];
      }
    }
    return JSON.stringify({
      key,
      stateVersion,
      state: recoded(state, "state"),
      timers: timers.length > 0 ? timers.map(timerOf) : undefined,
    });
  });
  if (!types.has(type)) {
    const found = [...types].map((it) => printableJson(it)).join(", ") || "none";
    throw new MycnetError(
      "not_found",
      `the file has no sessions of "${type}"; its types: ${found}`,
      {
        remedy: "Name the type in the file with --source-type.",
      },
    );
  }
  const [absent] = unused;
  if (absent === undefined) return;
  throw new MycnetError(
    "usage",
    `--skip: no state in the file has a field ${printableJson(absent)}`,
  );
}

function timerOf({ name, method, dueAt, parked, input, everyMs, attempts }: TimerJson): object {
  const due = parked || dueAt?.startsWith("+") ? never : dueAt;
  return { name, method, dueAt: due, input: recoded(input, "input"), everyMs, attempts };
}

/** A backup's JSON has no wrapper for undefined, and an import's has. */
function recoded(json: unknown, field: string): unknown {
  return toJsonValue(fromJsonValue(json, field, 1), 2);
}

/** Yields the items of a JSON array, numbered from 1. @throws `invalid_argument`. */
export async function* arrayItems(
  chunks: AsyncIterable<Uint8Array>,
  maxBytes: number,
): AsyncGenerator<TextLine> {
  const pieces: Uint8Array[] = [];
  let bytes = 0;
  for await (const chunk of chunks) {
    bytes += chunk.length;
    if (bytes > maxBytes) {
      throw new MycnetError("too_large", `a JSON array may have at most ${maxBytes} bytes`, {
        remedy: "Convert it to JSON Lines, which may have any size: jq -c '.[]'",
      });
    }
    pieces.push(chunk);
  }
  const whole = Buffer.concat(pieces);
  if (!isUtf8(whole)) {
    throw new MycnetError("invalid_argument", `the JSON array is not valid UTF-8; ${encodingHint}`);
  }
  const text = whole.toString();
  let items: unknown[];
  try {
    items = parseExplaining(text, parseExactly) as unknown[];
  } catch (error) {
    throw new MycnetError("invalid_argument", `the JSON array cannot be read: ${textOf(error)}`);
  }
  for (const [at, item] of items.entries()) yield lineOfItem(at + 1, item);
}

function lineOfItem(number: number, item: unknown): TextLine {
  try {
    return { number, text: JSON.stringify(item, asWritten) };
  } catch (error) {
    return { number, problem: textOf(error) };
  }
}

/** `JSON.stringify` would refuse a long integer, and write null for infinity. */
function asWritten(name: string, value: unknown): unknown {
  if (typeof value === "bigint") return rawJson(String(value));
  if (typeof value !== "number" || Number.isFinite(value)) return value;
  throw new Error(`${printableJson(name)} is too large for a number`);
}
