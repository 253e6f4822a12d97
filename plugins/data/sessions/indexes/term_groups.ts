/**
 * Locates the entries of a query's terms in one shard.
 *
 * A term is a queried value. The rows of its entries form a group: their keys start with the term's
 * keyed hash. The store's key cache holds small groups in memory, and large ones have to be
 * scanned.
 */
import { groupLength, placeAmong } from "../../shards/rows/row_order.ts";
import type { GroupFamily, ShardCopy } from "../../shards/store/mod.ts";
import type { ShardIndex } from "./catalog.ts";
import { allPositions, type PositionRange } from "./encoding.ts";
import { type EntriesInput, termsOf } from "./requests.ts";
import { kindPrefix, termWithin } from "./rows.ts";
import { termHash } from "./term_hashes.ts";

/**
 * The hashes of a query's terms. They are computed once for all shards that have the same secret.
 */
export class TermHashes {
  readonly #terms: readonly string[];
  readonly #bySecret = new Map<string, readonly string[]>();

  constructor(input: EntriesInput) {
    this.#terms = termsOf(input).map((it) => termWithin(input.partition, it));
  }

  of({ secret }: ShardIndex): readonly string[] {
    const hashAll = (): string[] => this.#terms.map((it) => termHash(secret, it));
    return this.#bySecret.getOrInsertComputed(secret, hashAll);
  }
}

const prefixes = new WeakMap<ShardIndex, string>();

/** The groups of one shard, by the number of their term in the query. */
export class TermGroups {
  readonly length: number;
  readonly #prefix: string;
  readonly #hashes: readonly string[];
  /** Undefined if the index has had a projection. A row's value then tells whether it counts. */
  readonly #cache: GroupFamily | undefined;

  constructor(copy: ShardCopy, index: ShardIndex, hashes: TermHashes) {
    this.#prefix = prefixes.getOrInsertComputed(index, (it) => kindPrefix(it, "entry"));
    this.#hashes = hashes.of(index);
    this.length = this.#hashes.length;
    const isCached = index.lastProjection === undefined;
    this.#cache = isCached ? copy.keyCache.family(this.#prefix) : undefined;
  }

  /** Returns the start of the rows of a term's entries. */
  at(term: number): string {
    return this.#prefix + this.#hashes[term];
  }

  /** True for the row of an entry of one of the terms. */
  readonly has = (row: string): boolean =>
    row.startsWith(this.#prefix) &&
    this.#hashes.includes(row.slice(this.#prefix.length, groupLength));

  /** Returns what has to be read for a term: nothing, its whole group for the cache, or a scan. */
  needsOf(term: number): "nothing" | "group" | "scan" {
    if (this.#cache === undefined) return "scan";
    const content = this.#cache.peek(this.#hashes[term]);
    if (content === undefined) return "group";
    return content === "large" ? "scan" : "nothing";
  }

  /** True if no term needs a row to be read. */
  get isInMemory(): boolean {
    for (let term = 0; term < this.length; term++) {
      if (this.needsOf(term) !== "nothing") return false;
    }
    return true;
  }

  /** Returns a term's positions in a range, ascending. Undefined if they have to be scanned. */
  positions(
    term: number,
    range: PositionRange,
    isBackward: boolean,
  ): readonly string[] | undefined {
    const keys = this.#cache?.get(this.#hashes[term], isBackward);
    if (keys === undefined || keys === "large") return undefined;
    if (keys.length === 0 || isWhole(range)) return keys;
    const { after, before } = range;
    const start = placeAmong(keys, after);
    return keys.slice(keys[start] === after ? start + 1 : start, placeAmong(keys, before));
  }
}

/** True if a range has all positions. */
export function isWhole({ after, before }: PositionRange): boolean {
  return after === allPositions.after && before === allPositions.before;
}
