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
import type { Claimant, Holding, IndexHosts } from "./requests.ts";
import { termRow, writeOf } from "./rows.ts";
import type { ShardIndexes } from "./shard_indexes.ts";
import type { UniqueTerms } from "./unique_terms.ts";

/** How the sessions of this shard use a term. */
type LocalUse =
  /** No session has the term, so its claim is released. */
  | { readonly kind: "unused" }
  /** No session has it, but a running call or transaction may still store it. */
  | { readonly kind: "pending" }
  /** During a deploy, only the older code sees it in a session. That needs a claim too. */
  | { readonly kind: "olderCodeOnly" }
  /** A session has it. `bySecondSession` is `taken` if another one has it too, `busy` if unsure. */
  | { readonly kind: "held"; readonly bySecondSession: Holding };

/** A term as it was before the other shards were asked. */
interface TermSnapshot {
  readonly term: string;
  readonly use: LocalUse;
  /** The value of its `todo` row, if it had one. Each change of the term writes another value. */
  readonly todo: Uint8Array | undefined;
}

type Verdict = "duplicate" | "noDuplicate" | "undecided";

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
  const occurrences = Map.groupBy(found, (it) => it);
  const terms = [...occurrences.keys()];
  // A search for duplicates can do with an incomplete list of claimants.
  const needsAllClaimants = false;
  const claimants = await unique.register(hosts, index.spec, terms, needsAllClaimants);
  const rows: Row[] = [];
  for (const [at, term] of terms.entries()) {
    if (claimants[at].length > 0 || occurrences.get(term)!.length > 1) {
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
  const { term: shardRows } = indexes;
  // A passive claimant only looks for duplicates, and gives way to every call.
  const claimant = { shard: shardRows.primary.shard, isPassive: true };
  const snapshots = rows.map(termInRow).map((term): TermSnapshot => ({
    term,
    todo: shardRows.peek(termRow(index, "todo", term)),
    use: localUseOf(unique, index, term, claimant),
  }));
  const toClaim = termsWithUse(snapshots, ["held", "olderCodeOnly"]);
  const toRelease = termsWithUse(snapshots, ["unused"]);
  // Taken before the wait, so that the release cannot undo a claim that a call makes meanwhile.
  const releaseStamp = unique.stamp();

  // A term must not be released for a change that may still be lost.
  await untilCommitted(indexes);
  const [answers] = await Promise.all([
    unique.claim(hosts, index.spec, toClaim, claimant),
    unique.release(hosts, index.spec, toRelease, releaseStamp),
  ]);
  const byOtherShards = new Map(toClaim.map((term, at) => [term, answers[at]]));

  const writes: Row[] = [];
  let areAllDecided = true;
  for (const snapshot of snapshots) {
    const verdict = hasChangedSince(indexes, index, snapshot)
      ? "undecided"
      : verdictOf(snapshot.use, byOtherShards.get(snapshot.term));
    if (verdict === "undecided") areAllDecided = false;
    else writes.push(...writesOfVerdict(indexes, index, snapshot, verdict));
  }
  // The index may have been dropped during the waits.
  if (indexes.isWritable && indexes.catalog.active.some((it) => it.id === index.id)) {
    shardRows.write(writes);
  }
  return areAllDecided;
}

function localUseOf(
  unique: UniqueTerms,
  index: ShardIndex,
  term: string,
  claimant: Claimant,
): LocalUse {
  if (!unique.isHeld(index, term)) {
    return { kind: unique.isPending(index, term) ? "pending" : "unused" };
  }
  // `isHeld` considers every version of the code, but `holdersOf` here only the newest.
  const [firstSession] = unique.holdersOf(index, term, claimant);
  if (firstSession === undefined) return { kind: "olderCodeOnly" };
  return { kind: "held", bySecondSession: unique.holding(index, term, claimant, firstSession) };
}

function termsWithUse(snapshots: TermSnapshot[], kinds: LocalUse["kind"][]): string[] {
  return snapshots.filter((it) => kinds.includes(it.use.kind)).map((it) => it.term);
}

/** Waits until all that the shard has written so far is committed, as any answer does. */
function untilCommitted({ term: shardRows }: ShardIndexes) {
  return shardRows.answer(null);
}

function hasChangedSince(
  { term: shardRows }: ShardIndexes,
  index: ShardIndex,
  { term, todo: before }: TermSnapshot,
): boolean {
  const now = shardRows.peek(termRow(index, "todo", term));
  return now === undefined || before === undefined ? now !== before : !sameBytes(now, before);
}

/** @param byOtherShards their answer, if the term was claimed. */
function verdictOf(use: LocalUse, byOtherShards: Holding | undefined): Verdict {
  if (use.kind === "pending") return "undecided";
  if (use.kind !== "held") return "noDuplicate";
  if (use.bySecondSession === "taken" || byOtherShards === "taken") return "duplicate";
  if (use.bySecondSession === "busy" || byOtherShards === "busy") return "undecided";
  return "noDuplicate";
}

/** Returns the writes that delete a term's `todo` row, and add or delete its `duplicate` row. */
function writesOfVerdict(
  { term: shardRows }: ShardIndexes,
  index: ShardIndex,
  { term, todo }: TermSnapshot,
  verdict: Exclude<Verdict, "undecided">,
): Row[] {
  const writes = todo === undefined ? [] : [writeOf(termRow(index, "todo", term), undefined)];
  const duplicateRow = termRow(index, "duplicate", term);
  const isMarked = shardRows.peek(duplicateRow) !== undefined;
  if (verdict === "duplicate" && !isMarked) writes.push(writeOf(duplicateRow, encode([term])));
  if (verdict === "noDuplicate" && isMarked) writes.push(writeOf(duplicateRow, undefined));
  return writes;
}
