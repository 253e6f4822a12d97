/**
 * Brings a shard's claims in line with its sessions, in the background.
 *
 * A term is a value of a unique index, and a claim tells other shards that this one may have it
 * (unique_terms.ts). A call claims a term before it stores it. But a session may also give a term
 * up, or get one without a call, as in a migration. Such a change leaves a `todo` row, and this
 * file then releases or claims the term. A term that several sessions have gets a `duplicate` row.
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
  const [term] = decode(value) as [term: string, stamp?: number];
  return term;
}

/**
 * Claims the terms that a backfill has found. Nearly all have no other claimant, and are done.
 * @returns the `todo` rows of the remaining terms, which may be duplicates.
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
 * Claims or releases the terms of some `todo` or `duplicate` rows, and updates those rows.
 * @returns false if a term has to be tried again, because a change of it is undecided.
 */
export async function updateClaims(
  indexes: ShardIndexes,
  unique: UniqueTerms,
  hosts: IndexHosts,
  index: ShardIndex,
  rows: readonly LiveRow[],
): Promise<boolean> {
  const { term: primaryTerm } = indexes;
  const claimant = { shard: primaryTerm.primary.shard, isPassive: true };
  const terms = rows.map(termInRow);
  const todos = terms.map((it) => primaryTerm.peek(termRow(index, "todo", it)));
  const used = terms.filter((it) => unique.isHeld(index, it));
  const unused = terms.filter((it) => !used.includes(it) && !unique.isPending(index, it));
  // For each used term, whether a second session of this shard has it.
  const here = used.map((term) => {
    const [holder] = unique.holdersOf(index, term, claimant);
    return holder === undefined ? undefined : unique.holding(index, term, claimant, holder);
  });
  const stamp = unique.stamp();
  // Wait for the commit: a term must not be released for a change that may still be lost.
  await primaryTerm.answer(null);
  const [elsewhere] = await Promise.all([
    unique.claim(hosts, index.spec, used, claimant),
    unique.release(hosts, index.spec, unused, stamp),
  ]);
  // What this shard and the others say of each term. A term that is missing here is undecided.
  const outcomes = new Map<string, readonly Holding[]>(unused.map((it) => [it, []]));
  // A term that only older code sees has no holder. It is claimed, but is no duplicate.
  used.forEach((term, at) => outcomes.set(term, here[at] ? [here[at], elsewhere[at]] : []));
  const writes: Row[] = [];
  let isSettled = true;
  for (const [at, term] of terms.entries()) {
    const outcome = outcomes.get(term) ?? ["busy"];
    const todoRow = termRow(index, "todo", term);
    const isDuplicate = outcome.includes("taken");
    const hasChanged = !isSame(primaryTerm.peek(todoRow), todos[at]);
    if (hasChanged || (outcome.includes("busy") && !isDuplicate)) {
      isSettled = false;
      continue;
    }
    const duplicateRow = termRow(index, "duplicate", term);
    if (todos[at] !== undefined) writes.push(writeOf(todoRow, undefined));
    const wasDuplicate = primaryTerm.peek(duplicateRow) !== undefined;
    if (isDuplicate === wasDuplicate) continue;
    writes.push(writeOf(duplicateRow, isDuplicate ? encode([term]) : undefined));
  }
  const isMaintained = indexes.isWritable &&
    indexes.catalog.active.some((it) => it.id === index.id);
  if (isMaintained) primaryTerm.write(writes);
  return isSettled;
}

function isSame(a: Uint8Array | undefined, b: Uint8Array | undefined): boolean {
  return a === undefined || b === undefined ? a === b : sameBytes(a, b);
}
