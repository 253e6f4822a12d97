/**
 * Finds which items of a changed list come from which items of the original, in linear time.
 *
 * Items move, so their positions do not tell. Each step pairs the items that are still single by
 * one criterion, and the surest criterion goes first.
 */
import { isPlain } from "../../../core/mod.ts";

/** How many originals one item is compared with, where no key decides. */
export const maxCandidates = 32;

/** Returns the key of the item at a position. An item whose key is undefined stays single. */
type KeyAt = (at: number) => unknown;

/** The pairs between an original list and a changed one. */
export class ItemPairing {
  /** For each item of the changed list, the position of its original. */
  readonly origins: (number | undefined)[];
  readonly #isTaken: boolean[];

  constructor(originalLength: number, changedLength: number) {
    this.origins = new Array(changedLength).fill(undefined);
    this.#isTaken = new Array(originalLength).fill(false);
  }

  /** True if the original at this position has been paired. */
  isTaken(from: number): boolean {
    return this.#isTaken[from];
  }

  pair(at: number, from: number): void {
    this.origins[at] = from;
    this.#isTaken[from] = true;
  }

  /**
   * Pairs single items that have equal keys, in their order.
   * @param fits a further condition for a pair.
   */
  byKey(
    keyOfOriginal: KeyAt,
    keyOfChanged: KeyAt,
    fits: (at: number, from: number) => boolean = () => true,
  ): void {
    if (!this.origins.includes(undefined)) return;
    const single = [...this.#isTaken.keys()].filter((from) => !this.#isTaken[from]);
    // Reversed, because taking from the end of a long array is cheap.
    const groups = Map.groupBy(single.reverse(), (from) => keyOfOriginal(from));
    groups.delete(undefined);
    if (groups.size === 0) return;
    for (const [at, origin] of this.origins.entries()) {
      const group = origin === undefined ? groups.get(keyOfChanged(at)) : undefined;
      if (group === undefined) continue;
      const candidates = group.slice(-maxCandidates);
      const place = candidates.findLastIndex((from) => fits(at, from));
      if (place < 0) continue;
      this.pair(at, candidates[place]);
      group.splice(place - candidates.length, 1);
    }
  }
}

/** Returns the parsed form of each item. A schema may have sorted or filtered them. */
export function outputsOf(
  items: readonly unknown[],
  parsed: readonly unknown[],
): readonly unknown[] {
  const pairing = new ItemPairing(parsed.length, items.length);
  for (let at = 0; at < Math.min(items.length, parsed.length); at++) {
    if (agrees(items[at], parsed[at])) pairing.pair(at, at);
  }
  if (pairing.origins.includes(undefined)) {
    const keys = sharedValuesOf([...items, ...parsed]);
    pairing.byKey(
      (from) => keys[items.length + from],
      (at) => keys[at],
      (at, from) => agrees(items[at], parsed[from]),
    );
  }
  const { origins } = pairing;
  // If nothing has moved, a single item only has values that the schema has normalized.
  const isInPlace = origins.every((from, at) => from === undefined || from === at);
  if (isInPlace && items.length === parsed.length) return parsed;
  return origins.map((from) => from === undefined ? undefined : parsed[from]);
}

/** Returns a key for each item: its simple values at the paths that all the objects have. */
function sharedValuesOf(items: readonly unknown[]): string[] {
  const leaves = items.map((it) => leavesOf(it, "", new Map()));
  const objects = leaves.filter((_, at) => isPlain(items[at]));
  let shared = [...objects[0]?.keys() ?? []];
  for (const object of objects) shared = shared.filter((path) => object.has(path));
  return leaves.map((own, at) =>
    JSON.stringify(isPlain(items[at]) ? shared.map((path) => own.get(path)) : own.get(""))
  );
}

/** Adds the simple values of an item to `leaves`, by their paths. Its lists are left out. */
function leavesOf(value: unknown, path: string, leaves: Map<string, string>): Map<string, string> {
  if (isPlain(value)) {
    for (const name of Object.keys(value)) leavesOf(value[name], `${path}.${name}`, leaves);
  } else if (value instanceof Date) leaves.set(path, String(value.getTime()));
  else if (value !== undefined && Object(value) !== value) leaves.set(path, String(value));
  return leaves;
}

/** True if a parsed value differs from another only by added and stripped fields. */
function agrees(value: unknown, parsed: unknown): boolean {
  if (typeof value !== "object" || value === null) return value === undefined || value === parsed;
  if (value instanceof Date) return parsed instanceof Date && +value === +parsed;
  if (Array.isArray(value)) {
    return Array.isArray(parsed) && value.every((it, at) => agrees(it, parsed[at]));
  }
  if (!isPlain(value)) return true;
  if (!isPlain(parsed)) return false;
  return Object.keys(parsed).every((name) => agrees(value[name], parsed[name]));
}
