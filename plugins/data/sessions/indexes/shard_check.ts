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
  const from = after || recordRows.after;
  await shard.copy.prefetchRange(from, stepLimits.rows);
  const index = indexOn(primary, signature);
  if (index.filled === undefined || isCompleting(index)) {
    const message = `${labelOf(primary.type.name, index.spec)} is being built`;
    throw new MycnetError("unavailable", message);
  }
  const entryRows = rowsOfKind(index, "entry");

  // Pass 1. The rows of the sessions sort before those of any index.
  if (after < recordRows.before) {
    const { rows } = readStep(shard, { after: from, before: recordRows.before }, stepLimits);
    const faults = await checkSessions(primary, hosts, index, rows);
    const next = rows.at(-1)?.key ?? entryRows.after;
    return await shard.answer({ sessions: rows.length, entries: 0, faults, next });
  }

  // Pass 2. An index that is built again has its entries under another prefix.
  if (!after.startsWith(entryRows.after)) {
    throw new MycnetError("conflict", "the index was built again during the check");
  }
  const { rows } = readStep(shard, { after: from, before: entryRows.before }, stepLimits);
  const faults = checkEntries(primary, index, rows);
  return await shard.answer({ sessions: 0, entries: rows.length, faults, next: rows.at(-1)?.key });
}

/** Returns the faults of some sessions: missing entries, and wrong unique values. */
async function checkSessions(
  primary: IndexedPrimary,
  hosts: IndexHosts,
  index: ShardIndex,
  rows: readonly LiveRow[],
): Promise<Fault[]> {
  const shard = primary.term;
  const isStored = ([rowKey, bytes]: [string, Uint8Array]) =>
    sameBytes(shard.peek(rowKey) ?? new Uint8Array(), bytes);
  const faults: Fault[] = [];
  const uniqueValues: UniqueValue[] = [];
  for (const row of rows) {
    const key = sessionOfRow(row.key)!;
    const stored = entriesOfRow(index, row.value);
    const expected = { stored, conversions: primary.indexes.own.conversionsOf(index, key, stored) };
    if (!rowsOfEntries(index, key, expected).entries().every(isStored)) {
      faults.push({ key, reason: "the index lacks an entry of this session" });
    }
    const [value] = placesIn(expected, newestProjection(index)?.id).terms;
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
  const claimantLists = await askAboutTerms(
    hosts,
    "claimants",
    sessions.map(({ value }) => homeOf(hosts, value)),
    (terms) => ({ signature, terms }),
  );
  // A shard answers null while it does not know all claimants of a value.
  const claimed = sessions.map((session, at) => {
    const list = claimantLists[at];
    const shards = list === "none" ? [] : list ?? [];
    const lacksOwnClaim = list !== null && !shards.includes(claimant.shard);
    return { ...session, lacksOwnClaim, rivals: shards.filter((it) => it !== claimant.shard) };
  });
  const questions = claimed.flatMap(({ value, rivals }) =>
    rivals.map((rival) => [rival, value] as const)
  );
  const answers = await askAboutTerms(
    hosts,
    "holds",
    questions,
    (terms) => ({ signature, terms, claimant }),
  );
  const takenElsewhere = new Set(
    questions.filter((_, at) => answers[at] === "taken").map(([_rival, value]) => value),
  );
  return claimed.flatMap(({ key, value, lacksOwnClaim }): (Fault & UniqueValue) | [] => {
    // The session may have changed during those requests.
    const stillHasValue = unique.holdersOf(index, value, claimant).some((it) => it === key);
    if (!stillHasValue) return [];
    if (takenElsewhere.has(value) || unique.holding(index, value, claimant, key) === "taken") {
      return { key, value, reason: "another session has the same unique value", isDuplicate: true };
    }
    const isClaimQueued = shard.peek(termRow(index, "todo", value)) !== undefined;
    if (!lacksOwnClaim || isClaimQueued) return [];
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
