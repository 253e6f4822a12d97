/** Finds which items of an updated array come from which items of the original. */
import { ItemPairing, maxCandidates } from "../../../shared/records/item_pairing.ts";
import type { Snapshot } from "./snapshot.ts";

/**
 * For each item of `are`, the index of its original in `were`, or undefined for a new item. Items
 * pair by identity, then by `id`, then by value. An item that is left pairs with the most similar
 * original between the same neighbours.
 */
export function pairItems(were: Snapshot[], are: Snapshot[]): (number | undefined)[] {
  const pairing = new ItemPairing(were.length, are.length);
  for (const keyOf of [identityOf, idOf, (it: Snapshot) => it.digest]) {
    pairing.byKey((from) => keyOf(were[from]), (at) => keyOf(are[at]));
  }
  const pairs = pairing.origins;
  let start = 0;
  for (const [at, item] of are.entries()) {
    const from = pairs[at] ?? mostSimilar(item, were, start, pairing);
    if (from === undefined) continue;
    pairing.pair(at, from);
    start = from + 1;
  }
  if (were.length !== are.length || pairs.some((from, i) => (from ?? i) !== i)) return pairs;
  // Nothing was added, removed or moved, so what is left was edited in place.
  return pairs.map((from, i) => from ?? (idOf(were[i]) === idOf(are[i]) ? i : undefined));
}

function identityOf({ kind, value }: Snapshot): unknown {
  return kind === undefined ? undefined : value;
}

function idOf({ children }: Snapshot): string | undefined {
  return children.get("id")?.digest;
}

function mostSimilar(
  item: Snapshot,
  were: Snapshot[],
  start: number,
  pairing: ItemPairing,
): number | undefined {
  let [best, mostShared]: [number | undefined, number] = [undefined, 0];
  const end = Math.min(were.length, start + maxCandidates);
  for (let from = start; from < end && !pairing.isTaken(from); from++) {
    if (idOf(were[from]) !== idOf(item)) continue;
    const shared = [...item.children]
      .filter(([key, it]) => were[from].children.get(key)?.digest === it.digest).length;
    if (shared > mostShared) [best, mostShared] = [from, shared];
  }
  return best;
}
