/**
 * Stores small rows with neighbouring keys as one row, a bundle.
 *
 * Replicating and storing a small row costs nearly the same whatever its size, and neighbours such
 * as the entries of an index mostly change together. An engine names the stem, the prefix that such
 * keys share, and otherwise reads and writes them as single rows.
 *
 * A bundle's key is its stem and `*`. Its value is a flat list in which each _member_ has its
 * _name_, the rest of its key, followed by its value.
 *
 * A row is either in its bundle or on its own. It joins only when it is created, and never returns
 * once it has left. So no write has to look for an earlier row, and rows of earlier releases need
 * no conversion. A backup file has single rows only.
 *
 * For example, with the stem `done/12`, the rows `done/120` and `done/121` are stored as the one
 * row `done/12*`, whose value is `["0", value, "1", value]`.
 */
import { decodeViews, encodeShared } from "@mycnet/protocols/codec";
import { copyOf } from "../../../../core/mod.ts";
import { LruCache } from "../../../shared/collections/lru_cache.ts";
import type { Bundling, CallResult, RowWrite, ShardRows } from "./engine.ts";

/** The limits of bundles, in bytes. */
export const bundleLimits = {
  /** A larger row is on its own, since each change of a neighbour would copy it. */
  memberBytes: 512,
  /** Further rows are on their own. A larger bundle would be replicated as a difference. */
  bytes: 3584,
  /** How much the bundles that one write changes may add to its log entry. */
  rewrittenBytes: 256 * 1024,
} as const;

/** Sorts before the digits and letters with which the names of members start. */
const marker = "*";
/** What the encoding adds to most members, in bytes. */
const memberHeaderBytes = 3;
/** Enough for the jobs that a few hundred adders and handlers have in flight. */
const cachedBundles = 128;

type StoredRow = readonly [key: string, value: Uint8Array];

function keyOf(row: StoredRow): string {
  return row[0];
}

/** True if a stored row is a bundle. */
export function isBundle(bundling: Bundling, key: string): boolean {
  return key.endsWith(marker) && bundling.stem.exec(key)?.[0] === key.slice(0, -1);
}

/** Returns the members of a bundle in order, or any other row as it is. */
export function unbundle(bundling: Bundling, row: StoredRow): StoredRow[] {
  const [key, value] = row;
  return isBundle(bundling, key) ? new Bundle(value).rows(key.slice(0, -1)) : [row];
}

/** A decoded bundle. Its values are views of the stored one. */
class Bundle {
  /** About its encoded size. */
  bytes: number;
  /** The rest of each member's key, followed by its value. */
  readonly #list: (string | Uint8Array)[];

  constructor(stored?: Uint8Array) {
    this.bytes = stored?.length ?? 0;
    this.#list = stored === undefined ? [] : decodeViews(stored) as (string | Uint8Array)[];
  }

  get(name: string): Uint8Array | undefined {
    const at = this.#list.indexOf(name);
    return at < 0 ? undefined : this.#list[at + 1] as Uint8Array;
  }

  /** Returns the members with their whole keys, in order. */
  rows(stem: string): StoredRow[] {
    const rows: StoredRow[] = [];
    for (let at = 0; at < this.#list.length; at += 2) {
      rows.push([stem + this.#list[at], this.#list[at + 1] as Uint8Array]);
    }
    return rows.sort(([a], [b]) => a < b ? -1 : 1);
  }

  /**
   * Applies the write of a row, if the bundle can take it.
   * - `inside`: the member was added, replaced or deleted.
   * - `outgrown`: the member was removed, and needs a row of its own.
   * - `outside`: the bundle is unchanged, and the write goes to the row itself.
   */
  apply(name: string, { value, isNew }: RowWrite): "inside" | "outgrown" | "outside" {
    const isMember = this.get(name) !== undefined;
    // Any other row that is not new may exist on its own, so it must be written there.
    const mayBeStored = isMember || isNew === true;
    if (mayBeStored && value !== undefined && this.#trySet(name, value)) return "inside";
    if (!isMember) return "outside";
    this.take(name);
    return value === undefined ? "inside" : "outgrown";
  }

  /** Adds or replaces a member, or returns false if the value does not fit. */
  #trySet(name: string, value: Uint8Array): boolean {
    const list = this.#list;
    const at = list.indexOf(name);
    const replacedBytes = at < 0 ? 0 : memberHeaderBytes + name.length + list[at + 1].length;
    const bytes = this.bytes - replacedBytes + memberHeaderBytes + name.length + value.length;
    if (value.length > bundleLimits.memberBytes || bytes > bundleLimits.bytes) return false;
    if (at < 0) list.push(name, value);
    else list[at + 1] = value;
    this.bytes = bytes;
    return true;
  }

  /** Removes a member, and returns its value if there was one. */
  take(name: string): Uint8Array | undefined {
    const at = this.#list.indexOf(name);
    if (at < 0) return undefined;
    const value = this.#list.splice(at, 2)[1] as Uint8Array;
    this.bytes -= memberHeaderBytes + name.length + value.length;
    return value;
  }

  /** Returns undefined for an empty bundle, which has no row. */
  encode(): Uint8Array | undefined {
    return this.#list.length === 0 ? undefined : copyOf(encodeShared(this.#list));
  }
}

/**
 * A shard's rows as single rows, over the stored bundles. All rows with a stem must be written
 * here.
 */
export class BundledRows implements ShardRows {
  readonly #stored: ShardRows;
  readonly #bundling: Bundling;
  /** Sticky, so that `test` tells the length of a stem, and no match has to be allocated. */
  readonly #stem: RegExp;
  /** By stem. Writes change them in place. */
  #cache = new LruCache<Bundle>(cachedBundles);

  constructor(stored: ShardRows, bundling: Bundling) {
    this.#stored = stored;
    this.#bundling = bundling;
    this.#stem = new RegExp(bundling.stem, `${bundling.stem.flags}y`);
  }

  get(key: string): Uint8Array | undefined {
    const stem = this.#stemOf(key);
    if (stem === undefined) return this.#stored.get(key);
    const name = key.slice(stem.length);
    // The key may come from a user, as a job's id does, and must not reveal the bundle itself.
    if (name === marker) return undefined;
    return this.#bundleOf(stem).get(name) ?? this.#stored.get(key);
  }

  *scan(prefix: string, after: string): Generator<StoredRow> {
    // Members after `after` may be in a bundle whose own key sorts before it.
    const start = this.#stemOf(after) ?? after;
    const isWanted = ([key]: StoredRow): boolean => key > after && key.startsWith(prefix);
    // Members that are not yielded yet, in reverse order. Single rows may sort between them.
    let members: StoredRow[] = [];
    for (const row of this.#stored.scan(prefix, start)) {
      const [key] = row;
      while (members.length > 0 && keyOf(members.at(-1)!) < key) yield members.pop()!;
      if (isBundle(this.#bundling, key)) {
        members = unbundle(this.#bundling, row).filter(isWanted).reverse();
      } else if (start === after || isWanted(row)) {
        yield row;
      }
    }
    yield* members.reverse();
  }

  prefetch(key: string): Promise<unknown> | undefined {
    const stored = this.#stored;
    const stem = this.#stemOf(key);
    if (stem === undefined) return stored.prefetch?.(key);
    const reading = this.#cache.get(stem) ? undefined : stored.prefetch?.(stem + marker);
    // Until the bundle is read, the row may be in either place, so both are read at once.
    if (reading !== undefined) return Promise.all([reading, stored.prefetch!(key)]);
    const isMember = this.#bundleOf(stem).get(key.slice(stem.length)) !== undefined;
    return isMember ? undefined : stored.prefetch?.(key);
  }

  prefetchRange(after: string, expected: number): Promise<unknown> | undefined {
    return this.#stored.prefetchRange?.(this.#stemOf(after) ?? after, expected);
  }

  write(writes: Iterable<RowWrite>, call?: CallResult): void {
    try {
      this.#stored.write(this.#storedWrites(writes), call);
    } catch (error) {
      // The cached bundles are ahead of their rows.
      this.#cache = new LruCache(cachedBundles);
      throw error;
    }
  }

  /** Translates writes of single rows into writes of stored rows. */
  #storedWrites(writes: Iterable<RowWrite>): RowWrite[] {
    const rows: RowWrite[] = [];
    const byStem = this.#groupByStem(writes, rows);
    let rewrittenBytes = 0;
    for (const [stem, stemWrites] of byStem) {
      const bundle = this.#bundleForWrite(stem, stemWrites[0]);
      rewrittenBytes += bundle.bytes;
      if (rewrittenBytes <= bundleLimits.rewrittenBytes) {
        this.#applyToBundle(stem, bundle, stemWrites, rows);
      } else {
        this.#moveOut(stem, bundle, stemWrites);
        rows.push(...stemWrites);
      }
    }
    return rows;
  }

  /** Groups the writes that have a stem, and adds the others to `stemless`. */
  #groupByStem(writes: Iterable<RowWrite>, stemless: RowWrite[]): Map<string, RowWrite[]> {
    const byStem = new Map<string, RowWrite[]>();
    for (const write of writes) {
      const stem = this.#stemOf(write.key);
      if (stem === undefined) {
        stemless.push(write);
        continue;
      }
      const stemWrites = byStem.get(stem);
      if (stemWrites === undefined) byStem.set(stem, [write]);
      else stemWrites.push(write);
    }
    return byStem;
  }

  /** Creating the first member of a stem shows that there is no bundle yet, which saves a read. */
  #bundleForWrite(stem: string, { key, isNew }: RowWrite): Bundle {
    const isNewBundle = isNew === true && this.#bundling.first?.test(key) === true;
    return isNewBundle ? this.#cache.set(stem, new Bundle()) : this.#bundleOf(stem);
  }

  /** Applies writes to their bundle, and adds the writes of the stored rows to `rows`. */
  #applyToBundle(
    stem: string,
    bundle: Bundle,
    writes: readonly RowWrite[],
    rows: RowWrite[],
  ): void {
    let hasChanged = false;
    for (const write of writes) {
      const outcome = bundle.apply(write.key.slice(stem.length), write);
      if (outcome !== "outside") hasChanged = true;
      if (outcome !== "inside") rows.push(write);
    }
    if (hasChanged) rows.push({ key: stem + marker, value: bundle.encode() });
  }

  /**
   * Moves the members that are about to change into rows of their own, when a write would be too
   * large with all its bundles. The move changes no value, so it may be a separate log entry.
   */
  #moveOut(stem: string, bundle: Bundle, writes: readonly RowWrite[]): void {
    const rows: RowWrite[] = [];
    for (const { key } of writes) {
      const value = bundle.take(key.slice(stem.length));
      if (value !== undefined) rows.push({ key, value });
    }
    if (rows.length === 0) return;
    this.#stored.write([...rows, { key: stem + marker, value: bundle.encode() }]);
  }

  #stemOf(key: string): string | undefined {
    this.#stem.lastIndex = 0;
    return this.#stem.test(key) ? key.slice(0, this.#stem.lastIndex) : undefined;
  }

  #bundleOf(stem: string): Bundle {
    return this.#cache.get(stem) ??
      this.#cache.set(stem, new Bundle(this.#stored.get(stem + marker)));
  }
}
