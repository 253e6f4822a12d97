/**
 * Checks one shard's part of an index against its sessions, for `mycnet sessions check-index`.
 *
 * An index that disagrees with the sessions gives wrong answers without any error. The check finds
 * that while the shard serves, so it works in small steps, and in two passes:
 * 1. Each session must have its entries. Its unique value must be claimed, and no other session's.
 * 2. Each entry must belong to a session.
 *
 * Elsewhere in this folder, `term` is an encoded value of the indexed fields, and `primary.term` is
 * the time for which a node leads the shard. Here they are `value` and `shard`.
 */
import { sameBytes } from "@mycnet/protocols/bytes";
import { recordRow, sessionOfRow } from "@mycnet/protocols/sessions";
import { MycnetError } from "../../../../core/mod.ts";
import { type LiveRow, recordRows } from "../../shards/rows/row_order.ts";
import { readStep } from "../../shards/term/scan.ts";
import { isCompleting, stepLimits } from "./backfill.ts";
import type { ShardIndex } from "./catalog.ts";
import { isExclusive } from "./entries.ts";
import type { IndexedPrimary } from "./primary_indexes.ts";
import { placesIn, rowsOfEntries } from "./projected_entries.ts";
import { newestProjection } from "./projections.ts";
import { askAboutTerms, type CheckStep, homeOf, type IndexHosts } from "./requests.ts";
import { rowsOfKind, sessionIn, termRow } from "./rows.ts";
import { indexOn } from "./shard_queries.ts";
import { entriesOfRow } from "./shard_indexes.ts";
import { labelOf } from "./spec.ts";

type Fault = CheckStep["faults"][number];

/** A session with its value in a unique index. */
interface UniqueValue {
  readonly key: string;
  readonly value: string;
}

/**
 * Runs one step of the check.
 * @param after the last row of the previous step, or "" to start. Its kind tells the pass.
 */
export async function checkSome(
  primary: IndexedPrimary,
  hosts: IndexHosts,
  signature: string,
  after: string,
): Promise<CheckStep> {
  const shard = primary.term;
  const { after: recordsStart, before: recordsEnd } = recordRows;
  const from = after || recordsStart;
  await shard.copy.prefetchRange(from, stepLimits.rows);
  const index = indexOn(primary, signature);
  if (index.filled === undefined || isCompleting(index)) {
    const message = `${labelOf(primary.type.name, index.spec)} is being built`;
    throw new MycnetError("unavailable", message);
  }
  const { after: entriesStart, before: entriesEnd } = rowsOfKind(index, "entry");
  const isAtSessions = after < recordsEnd;
  if (!isAtSessions && !after.startsWith(entriesStart)) {
    throw new MycnetError("conflict", "the index was built again during the check");
  }
  const { rows } = readStep(
    shard,
    { after: from, before: isAtSessions ? recordsEnd : entriesEnd },
    stepLimits,
  );
  const faults = isAtSessions
    ? await checkSessions(primary, hosts, index, rows)
    : checkEntries(primary, index, rows);
  return await shard.answer({
    sessions: isAtSessions ? rows.length : 0,
    entries: isAtSessions ? 0 : rows.length,
    faults,
    next: rows.at(-1)?.key ?? (isAtSessions ? entriesStart : undefined),
  });
}

/** Returns the faults of some sessions: missing entries, and wrong unique values. */
async function checkSessions(
  primary: IndexedPrimary,
  hosts: IndexHosts,
  index: ShardIndex,
  rows: readonly LiveRow[],
): Promise<Fault[]> {
  const shard = primary.term;
  const faults: Fault[] = [];
  const uniqueValues: UniqueValue[] = [];
  for (const row of rows) {
    const key = sessionOfRow(row.key)!;
    const entries = entriesOfRow(index, row.value);
    const isStored = ([row, bytes]: [string, Uint8Array]) =>
      sameBytes(shard.peek(row) ?? new Uint8Array(), bytes);
    const conversions = primary.indexes.own.conversionsOf(index, key, entries);
    const all = { stored: entries, conversions };
    if (!rowsOfEntries(index, key, all).entries().every(isStored)) {
      faults.push({ key, reason: "the index lacks an entry of this session" });
    }
    const [value] = placesIn(all, newestProjection(index)?.id).terms;
    if (index.spec.unique && value !== undefined && isExclusive(value)) {
      uniqueValues.push({ key, value });
    }
  }
  if (uniqueValues.length === 0) return faults;
  // A claim that is being stored or released looks wrong for a moment, so only a repeat counts.
  const suspects = await checkClaims(primary, hosts, index, uniqueValues);
  const confirmed = await checkClaims(primary, hosts, index, suspects);
  return [...faults, ...confirmed].map(({ key, reason, isDuplicate }) => ({
    key,
    reason,
    isDuplicate,
  }));
}

/**
 * Returns the sessions whose unique value is a duplicate, or lacks its claim. A claim tells other
 * shards that this one has the value, so without it they could accept a duplicate.
 */
async function checkClaims(
  { term: shard, indexes: { unique } }: IndexedPrimary,
  hosts: IndexHosts,
  index: ShardIndex,
  sessions: readonly UniqueValue[],
): Promise<(Fault & UniqueValue)[]> {
  const { signature } = index.spec;
  const claimant = { shard: shard.primary.shard, isPassive: true };
  const claims = await askAboutTerms(
    hosts,
    "claimants",
    sessions.map(({ value }) => homeOf(hosts, value)),
    (terms) => ({ signature, terms }),
  );
  // For each session, the shards that have claimed its value. Null while that is not known.
  const claimingShards = claims.map((it) => it === "none" ? [] : it);
  const rivalClaims = claimingShards.flatMap((shards, at) => {
    const rivals = (shards ?? []).filter((it) => it !== claimant.shard);
    return rivals.map((rival) => [rival, sessions[at].value] as const);
  });
  const answers = await askAboutTerms(
    hosts,
    "holds",
    rivalClaims,
    (terms) => ({ signature, terms, claimant }),
  );
  const takenElsewhere = new Set(
    rivalClaims.filter((_, at) => answers[at] === "taken").map(([, value]) => value),
  );
  return sessions.flatMap(({ key, value }, at): (Fault & UniqueValue) | [] => {
    // The session may have changed during those requests.
    const stillHasValue = unique.holdersOf(index, value, claimant).some((it) => it === key);
    if (!stillHasValue) return [];
    if (takenElsewhere.has(value) || unique.holding(index, value, claimant, key) === "taken") {
      return { key, value, reason: "another session has the same unique value", isDuplicate: true };
    }
    const isClaimed = claimingShards[at]?.includes(claimant.shard) ?? true;
    const isClaimQueued = shard.peek(termRow(index, "todo", value)) !== undefined;
    if (isClaimed || isClaimQueued) return [];
    return { key, value, reason: "its unique value is not claimed" };
  });
}

/** Returns a fault for each entry that its session's state does not account for. */
function checkEntries(
  { term: shard, indexes }: IndexedPrimary,
  index: ShardIndex,
  rows: readonly LiveRow[],
): Fault[] {
  return rows.flatMap((row) => {
    const key = sessionIn(row.key);
    const entries = entriesOfRow(index, shard.peek(recordRow(key)));
    const conversions = indexes.own.conversionsOf(index, key, entries);
    if (rowsOfEntries(index, key, { stored: entries, conversions }).has(row.key)) return [];
    return { key, reason: "the index has an entry that this session does not have" };
  });
}
