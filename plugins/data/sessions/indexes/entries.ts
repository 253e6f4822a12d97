/**
 * Derives a session's entries in an index from its stored state.
 *
 * An entry has a term, which is the encoded values of the `on` fields, and an order, which is the
 * encoded value of `orderBy`. An array gives one entry for each item, and a missing field gives
 * none.
 *
 * In an index on `["owner", "tags"]`, the state `{ owner: "ada", tags: ["x", "y"] }` has two terms:
 * those of ("ada", "x") and ("ada", "y").
 */
import { utf8Length } from "@mycnet/protocols/utf8";
import { indexLimits } from "../../../../core/mod.ts";
import {
  encodedNull,
  encodeValue,
  isIndexValue,
  missingOrder,
  sizeOfValue,
  termOf,
} from "./encoding.ts";
import type { IndexSpec } from "./spec.ts";

/** Why a state cannot be indexed. The message quotes no value. */
export interface Unindexable {
  readonly code: "too_large" | "invalid_argument";
  readonly message: string;
}

/** Where a session is in an index. */
export interface Places {
  /** One _term_ for each entry: the encoded values of the `on` fields, separated by spaces. */
  readonly terms: readonly string[];
  /** The encoded value of the ordered field, or "". */
  readonly order: string;
}

/** A session's places in an index, with what else its state has shown. */
export interface Entries extends Places {
  /** The version of the state, or 0 if there is none. */
  readonly stateVersion: number;
  /** True if the state has to be migrated, which may change its entries. */
  readonly isOutdated: boolean;
  /** True if the state lacks a default, which would change its entries. */
  readonly lacksDefault: boolean;
  readonly problem: Unindexable | undefined;
}

/** The entries of a session that does not exist. */
export const noEntries: Entries = {
  terms: [],
  order: "",
  stateVersion: 0,
  isOutdated: false,
  lacksDefault: false,
  problem: undefined,
};

const splitPaths = new WeakMap<IndexSpec, readonly (readonly string[])[]>();

/**
 * True if an index includes the sessions that lack its ordered field. One with `on: []` does not.
 */
export function findsUnordered({ on, orderBy }: IndexSpec): boolean {
  return orderBy !== undefined && on.length > 0;
}

/**
 * Returns the entries of a decoded state. The terms depend only on the index's signature.
 * @param hasUnordered see `ShardIndex.hasUnordered`.
 */
export function entriesOf(
  spec: IndexSpec,
  state: unknown,
  stateVersion: number,
  hasUnordered: boolean = findsUnordered(spec),
): Entries {
  const reader = new FieldValues(spec);
  const paths = splitPaths.getOrInsertComputed(spec, pathsOf);
  let terms = [""];
  for (let at = 0; at < spec.on.length; at++) {
    terms = reader.combine(terms, reader.read(state, paths[at], !spec.unique));
  }
  const orders = spec.orderBy === undefined ? [""] : reader.read(state, paths.at(-1)!, false);
  // A session without the ordered field gets a fixed order, or in an older index no entries.
  if (orders.length === 0 && hasUnordered) orders.push(missingOrder);
  if (terms.length > 1 && orders.length > 0) reader.checkOrderSize(terms.length, orders[0]);
  const isOutdated = stateVersion < spec.stateVersion;
  const isIndexed = orders.length > 0 && reader.problem === undefined;
  // A field may have another type in an older state, so only a problem of size counts there.
  const ignoresProblem = isOutdated && reader.problem?.code !== "too_large";
  return {
    terms: isIndexed ? terms : [],
    order: isIndexed ? orders[0] : "",
    stateVersion,
    isOutdated,
    lacksDefault: !isOutdated && reader.lacksDefault,
    problem: ignoresProblem ? undefined : reader.problem,
  };
}

/** True if two sessions' entries have the same terms and order. */
export function haveSamePlaces(a: Places, b: Places): boolean {
  return a.order === b.order && a.terms.length === b.terms.length &&
    a.terms.every((term, at) => term === b.terms[at]);
}

/** False for a term with a null, which any number of sessions may have in a unique index. */
export function isExclusive(term: string): boolean {
  return !term.split(" ").includes(encodedNull);
}

function pathsOf({ on, orderBy }: IndexSpec): string[][] {
  return (orderBy === undefined ? on : [...on, orderBy]).map((it) => it.split("."));
}

/** Reads the indexed fields of one state, and notes the first problem. */
class FieldValues {
  problem: Unindexable | undefined;
  lacksDefault = false;
  readonly #spec: IndexSpec;

  constructor(spec: IndexSpec) {
    this.#spec = spec;
  }

  /** Returns the distinct encoded values at a path. */
  read(state: unknown, path: readonly string[], allowsArrays: boolean): string[] {
    const found: string[] = [];
    this.#collect(state, path, 0, allowsArrays, found);
    return found.length > 1 ? [...new Set(found)] : found;
  }

  /** Returns each of the terms extended by each of the values. */
  combine(terms: readonly string[], values: readonly string[]): string[] {
    const count = terms.length * values.length;
    if (count > indexLimits.entries) {
      const message = `its arrays would give ${count} entries; the limit is ${indexLimits.entries}`;
      this.problem ??= { code: "too_large", message };
      return [];
    }
    const combined: string[] = [];
    for (const term of terms) {
      for (const value of values) combined.push(term === "" ? value : termOf([term, value]));
    }
    return combined;
  }

  /** Each entry repeats the ordered value, and all have to fit in one entry of the log. */
  checkOrderSize(entries: number, order: string): void {
    const bytes = entries * utf8Length(order);
    if (bytes <= indexLimits.orderBytes) return;
    const message =
      `its ${entries} entries would repeat "${this.#spec.orderBy}" in ${bytes} bytes; ` +
      `the limit is ${indexLimits.orderBytes}`;
    this.problem ??= { code: "too_large", message };
  }

  #collect(
    value: unknown,
    path: readonly string[],
    depth: number,
    allowsArrays: boolean,
    found: string[],
  ): void {
    if (value === undefined) {
      const { defaulted } = this.#spec;
      this.lacksDefault ||= defaulted.length > 0 &&
        defaulted.includes(path.slice(0, depth).join("."));
    } else if (Array.isArray(value) && allowsArrays) {
      for (const item of value) this.#collect(item, path, depth, true, found);
    } else if (Array.isArray(value)) {
      this.#refuse("invalid_argument", path, "is in an array, which is neither unique nor ordered");
    } else if (depth === path.length) {
      this.#add(value, path, found);
    } else if (typeof value === "object" && value !== null) {
      const name = path[depth];
      const field = Object.hasOwn(value, name) ? Reflect.get(value, name) : undefined;
      this.#collect(field, path, depth + 1, allowsArrays, found);
    }
  }

  #add(value: unknown, path: readonly string[], found: string[]): void {
    if (!isIndexValue(value)) {
      const what = "is not a string, number, boolean, bigint, date or null";
      return this.#refuse("invalid_argument", path, what);
    }
    const bytes = sizeOfValue(value);
    if (bytes > indexLimits.valueBytes) {
      const what = `has ${bytes} bytes; the limit is ${indexLimits.valueBytes}`;
      return this.#refuse("too_large", path, what);
    }
    found.push(encodeValue(value));
  }

  #refuse(code: Unindexable["code"], path: readonly string[], what: string): void {
    this.problem ??= { code, message: `its field "${path.join(".")}" ${what}` };
  }
}
