/**
 * The key cache: keeps the keys of small groups in memory, so that an index query searches no
 * SSTable.
 *
 * Each write updates the cache, so it is never stale. It approximates LRU with two generations. A
 * group that is read moves to the young one. When that has taken half of the host's budget, the old
 * generation is dropped and the young one becomes old.
 *
 * A row's key splits like this, and each part selects one level of the cache:
 * - Its first `familyLength` characters: a `GroupFamily` of the copy's `KeyCache`.
 * - Up to `groupLength`: the group's _name_ within that family.
 * - The rest: the key within the group's content.
 */
import type { Row } from "@mycnet/protocols/sessions";
import {
  groupedRowsMark,
  groupLength,
  hasPlainOrder,
  placeAmong,
  type RowRange,
} from "../../rows/row_order.ts";

/**
 * A group with more keys, or with one that `<` cannot order, is _large_. Only that fact is kept.
 */
const maxGroupKeys = 128;
/** Groups that share this many characters are a _family_. The rest of a group is its _name_. */
const familyLength = 8;
/** The estimated memory of a group and of a key, besides the key's characters, in bytes. */
const groupBytes = 96;
const keyBytes = 96;

/** The keys of a group in order, without the prefix that they share. */
export type GroupContent = readonly string[] | "large";

/** Reads the live rows of a range within a group. */
export type ScanKeys = (range: RowRange, isBackward: boolean) => Iterable<{ readonly key: string }>;

const noKeys: readonly string[] = [];

/** The memory that the key caches of a host's copies share. */
export class KeyCacheBudget {
  readonly #maxBytes: number;
  readonly #families = new Set<GroupFamily>();
  #youngBytes = 0;

  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes;
  }

  /** Notes that a family's young generation has grown. This may age all families. */
  grew(family: GroupFamily, bytes: number): void {
    this.#families.add(family);
    this.#youngBytes += bytes;
    if (this.#youngBytes <= this.#maxBytes / 2) return;
    this.#youngBytes = 0;
    for (const it of this.#families) {
      it.age();
      if (it.isEmpty) this.forget(it);
    }
  }

  /** Lets go of a family that is empty. */
  forget(family: GroupFamily): void {
    this.#families.delete(family);
  }
}

/** The cached groups of one family. Callers look them up by name, which saves building a string. */
export class GroupFamily {
  readonly #prefix: string;
  readonly #budget: KeyCacheBudget;
  readonly #scan: ScanKeys;
  #young = new Map<string, GroupContent>();
  #old = new Map<string, GroupContent>();

  constructor(prefix: string, budget: KeyCacheBudget, scan: ScanKeys) {
    this.#prefix = prefix;
    this.#budget = budget;
    this.#scan = scan;
  }

  get isEmpty(): boolean {
    return this.#young.size === 0 && this.#old.size === 0;
  }

  /** Returns a group's content if it is cached. */
  peek(name: string): GroupContent | undefined {
    return this.#young.get(name) ?? this.#old.get(name);
  }

  /** Returns a group's content, and caches it. @param isBackward from which end to read it. */
  get(name: string, isBackward: boolean): GroupContent {
    const young = this.#young.get(name);
    if (young !== undefined) return young;
    const content = this.#old.get(name) ?? this.#read(this.#prefix + name, isBackward);
    this.#store(name, content, sizeOf(content));
    return content;
  }

  /** Applies a write to one of the family's rows. */
  apply({ key, value }: Row): void {
    const name = key.slice(familyLength, groupLength);
    const keys = this.peek(name);
    if (keys === undefined || keys === "large") return;
    // A write is no use of the group, so an old one is dropped rather than updated.
    const wasOld = this.#old.delete(name);
    if (wasOld) return;
    const rest = key.slice(groupLength);
    const at = placeAmong(keys, rest);
    const wasPresent = keys[at] === rest;
    const isPresent = value !== undefined;
    if (isPresent === wasPresent) return;
    if (!isPresent) return this.#store(name, keys.toSpliced(at, 1), 0);
    const fits = keys.length < maxGroupKeys && hasPlainOrder(rest);
    this.#store(name, fits ? keys.toSpliced(at, 0, rest) : "large", keyBytes + rest.length);
  }

  age(): void {
    this.#old = this.#young;
    this.#young = new Map();
  }

  clear(): void {
    this.#young.clear();
    this.#old.clear();
    this.#budget.forget(this);
  }

  #store(name: string, content: GroupContent, addedBytes: number): void {
    this.#old.delete(name);
    this.#young.set(name, content);
    this.#budget.grew(this, addedBytes);
  }

  #read(group: string, isBackward: boolean): GroupContent {
    const keys: string[] = [];
    for (const { key } of this.#scan({ after: group, before: `${group}\u{10ffff}` }, isBackward)) {
      if (keys.length === maxGroupKeys || !hasPlainOrder(key)) return "large";
      keys.push(key.slice(groupLength));
    }
    if (keys.length === 0) return noKeys;
    return isBackward ? keys.toReversed() : keys.slice(); // A copy has no spare capacity.
  }
}

/** The key cache of one copy. */
export class KeyCache {
  readonly #budget: KeyCacheBudget;
  readonly #scan: ScanKeys;
  readonly #families = new Map<string, GroupFamily>();

  constructor(budget: KeyCacheBudget, scan: ScanKeys) {
    this.#budget = budget;
    this.#scan = scan;
  }

  /** Returns the family with a prefix of `familyLength` characters. The object may be kept. */
  family(prefix: string): GroupFamily {
    const known = this.#families.get(prefix);
    if (known !== undefined) return known;
    const family = new GroupFamily(prefix, this.#budget, this.#scan);
    this.#families.set(prefix, family);
    return family;
  }

  /** Call this for each row that is written or deleted. */
  apply(row: Row): void {
    if (this.#families.size === 0 || row.key[0] !== groupedRowsMark) return;
    this.#families.get(row.key.slice(0, familyLength))?.apply(row);
  }

  clear(): void {
    for (const family of this.#families.values()) family.clear();
  }
}

function sizeOf(content: GroupContent): number {
  if (content === "large") return groupBytes;
  return content.reduce((sum, it) => sum + keyBytes + it.length, groupBytes);
}
