/**
 * Brings a shard's claims in line with its sessions, in the background: it releases the terms that
 * they have given up, and claims those that they got without asking, as in a migration.
 * A term that turns out to have several sessions is recorded as a duplicate.
 */
import { sameBytes } from "@mycnet/protocols/bytes";
import { decode, encode } from "@mycnet/protocols/codec";
import type { Row } from "@mycnet/protocols/sessions";
import type { LiveRow } from "../../shards/rows/row_order.ts";
import type { ShardIndex } from "./catalog.ts";
import type { Holding, IndexHosts } from "./requests.ts";
import { termRow, writeOf } from "./rows.ts";
import type { ShardIndexes } from "./shard_indexes.ts";
import type { UniqueTerms } from "./unique_terms.ts";

/** Returns the term of a `todo` or `duplicate` row. */
export function termInRow({ value }: LiveRow): string {
  return (decode(value) as [string])[0];
}

/**
 * Claims the terms that a backfill has found. Nearly all have no other claimant, and are done.
 * @returns the writes that have the others looked at.
 */
export async function claimFound(
  indexes: ShardIndexes,
  unique: UniqueTerms,
  hosts: IndexHosts,
  index: ShardIndex,
  found: readonly string[],
): Promise<Row[]> {
  const copies = Map.groupBy(found, (it) => it);
  const terms = [...copies.keys()];
  const claimants = await unique.register(hosts, index.spec, terms, false);
  const rows: Row[] = [];
  for (const [at, term] of terms.entries()) {
    if (claimants[at].length > 0 || copies.get(term)!.length > 1) {
      indexes.addTodo(index, term, rows);
    }
  }
  return rows;
}

/**
 * Works on some `todo` or `duplicate` rows.
 * @returns false if one of them has to be looked at again, because a change is undecided.
 */
export async function updateClaims(
  indexes: ShardIndexes,
  unique: UniqueTerms,
  hosts: IndexHosts,
  index: ShardIndex,
  rows: readonly LiveRow[],
): Promise<boolean> {
  const { term: own } = indexes;
  const claimant = { shard: own.primary.shard, isPassive: true };
  const terms = rows.map(termInRow);
  const todos = terms.map((it) => own.peek(termRow(index, "todo", it)));
  const held = terms.filter((it) => unique.isHeld(index, it));
  const unused = terms.filter((it) => !held.includes(it) && !unique.isPending(index, it));
  const here = held.map((term) => {
    const [holder] = unique.holdersOf(index, term, claimant);
    return holder === undefined ? undefined : unique.holding(index, term, claimant, holder);
  });
  const stamp = unique.stamp();
  // A term must not be released for a change that may still be lost.
  await own.answer(null);
  const [elsewhere] = await Promise.all([
    unique.claim(hosts, index.spec, held, claimant),
    unique.release(hosts, index.spec, unused, stamp),
  ]);
  const outcomes = new Map<string, readonly Holding[]>(unused.map((it) => [it, []]));
  // A term that only older code sees here is claimed, but is no duplicate.
  held.forEach((term, at) => outcomes.set(term, here[at] ? [here[at], elsewhere[at]] : []));
  const writes: Row[] = [];
  let isSettled = true;
  for (const [at, term] of terms.entries()) {
    const outcome = outcomes.get(term) ?? ["busy"];
    const todoRow = termRow(index, "todo", term);
    const isDuplicate = outcome.includes("taken");
    const hasChanged = !isSame(own.peek(todoRow), todos[at]);
    if (hasChanged || (outcome.includes("busy") && !isDuplicate)) {
      isSettled = false;
      continue;
    }
    const duplicateRow = termRow(index, "duplicate", term);
    if (todos[at] !== undefined) writes.push(writeOf(todoRow, undefined));
    if (isDuplicate === (own.peek(duplicateRow) !== undefined)) continue;
    writes.push(writeOf(duplicateRow, isDuplicate ? encode([term]) : undefined));
  }
  const isMaintained = indexes.isWritable &&
    indexes.catalog.active.some((it) => it.id === index.id);
  if (isMaintained) own.write(writes);
  return isSettled;
}

function isSame(a: Uint8Array | undefined, b: Uint8Array | undefined): boolean {
  return a === undefined || b === undefined ? a === b : sameBytes(a, b);
}
