/** Compares a shard's part of an index with its sessions, in both directions and in small steps. */
import { sameBytes } from "@mycnet/protocols/bytes";
import { recordRow, sessionOfRow } from "@mycnet/protocols/sessions";
import { MycnetError } from "../../../../core/mod.ts";
import { type LiveRow, recordRows, type RowRange } from "../../shards/rows/row_order.ts";
import { readStep } from "../../shards/term/scan.ts";
import { stepLimits } from "./backfill.ts";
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

/** Checks the sessions after a row, or once those have ended, the entries. */
export async function checkSome(
  primary: IndexedPrimary,
  hosts: IndexHosts,
  signature: string,
  after: string,
): Promise<CheckStep> {
  await primary.term.copy.prefetchRange(after || recordRows[0], stepLimits.rows);
  const index = indexOn(primary, signature);
  if (index.filled === undefined) {
    throw new MycnetError(
      "unavailable",
      `${labelOf(primary.type.name, index.spec)} is being built`,
    );
  }
  const entries = rowsOfKind(index, "entry");
  const isAtSessions = after < recordRows[1];
  if (!isAtSessions && !after.startsWith(entries[0])) {
    throw new MycnetError("conflict", "the index was built again during the check");
  }
  const range: RowRange = isAtSessions
    ? [after || recordRows[0], recordRows[1]]
    : [after, entries[1]];
  const { rows } = readStep(primary.term, range, stepLimits);
  const faults = isAtSessions
    ? await checkSessions(primary, hosts, index, rows)
    : checkEntries(primary, index, rows);
  return await primary.term.answer({
    sessions: isAtSessions ? rows.length : 0,
    entries: isAtSessions ? 0 : rows.length,
    faults,
    next: rows.at(-1)?.key ?? (isAtSessions ? entries[0] : undefined),
  });
}

async function checkSessions(
  primary: IndexedPrimary,
  hosts: IndexHosts,
  index: ShardIndex,
  rows: readonly LiveRow[],
): Promise<Fault[]> {
  const faults: Fault[] = [];
  const claimed: { key: string; term: string }[] = [];
  for (const row of rows) {
    const key = sessionOfRow(row.key)!;
    const entries = entriesOfRow(index, row.value);
    const isStored = ([row, value]: [string, Uint8Array]) =>
      sameBytes(primary.term.peek(row) ?? new Uint8Array(), value);
    const conversions = primary.indexes.own.conversionsOf(index, key, entries);
    const all = { stored: entries, conversions };
    if (!rowsOfEntries(index, key, all).entries().every(isStored)) {
      faults.push({ key, reason: "the index lacks an entry of this session" });
    }
    const [term] = placesIn(all, newestProjection(index)?.id).terms;
    if (index.spec.unique && term !== undefined && isExclusive(term)) claimed.push({ key, term });
  }
  if (claimed.length === 0) return faults;
  // A claim that is being stored or released looks wrong for a moment, so a fault is confirmed.
  const unconfirmed = await checkClaims(primary, hosts, index, claimed);
  return [...faults, ...await checkClaims(primary, hosts, index, unconfirmed)]
    .map(({ key, reason, isDuplicate }) => ({ key, reason, isDuplicate }));
}

async function checkClaims(
  { term: own, indexes: { unique } }: IndexedPrimary,
  hosts: IndexHosts,
  index: ShardIndex,
  sessions: readonly { key: string; term: string }[],
): Promise<(Fault & { term: string })[]> {
  const { signature } = index.spec;
  const claimant = { shard: own.primary.shard, isPassive: true };
  const homes = sessions.map(({ term }) => homeOf(hosts, term));
  const claimants = await askAboutTerms(
    hosts,
    "claimants",
    homes,
    (terms) => ({ signature, terms }),
  ).then((all) => all.map((it) => it === "none" ? [] : it));
  const questions = claimants.flatMap((shards, at) =>
    (shards ?? []).filter((it) => it !== claimant.shard).map((it) =>
      [it, sessions[at].term] as const
    )
  );
  const answers = await askAboutTerms(
    hosts,
    "holds",
    questions,
    (terms) => ({ signature, terms, claimant }),
  );
  const taken = new Set(
    questions.filter((_, at) => answers[at] === "taken").map(([, term]) => term),
  );
  return sessions.flatMap(({ key, term }, at): (Fault & { term: string }) | [] => {
    if (!unique.holdersOf(index, term, claimant).some((it) => it === key)) return [];
    if (taken.has(term) || unique.holding(index, term, claimant, key) === "taken") {
      return { key, term, reason: "another session has the same unique value", isDuplicate: true };
    }
    const isClaimed = claimants[at]?.includes(claimant.shard) ?? true;
    const isDue = own.peek(termRow(index, "todo", term)) !== undefined;
    return isClaimed || isDue ? [] : { key, term, reason: "its unique value is not claimed" };
  });
}

function checkEntries(
  { term, indexes }: IndexedPrimary,
  index: ShardIndex,
  rows: readonly LiveRow[],
): Fault[] {
  return rows.flatMap((row) => {
    const key = sessionIn(row.key);
    const entries = entriesOfRow(index, term.peek(recordRow(key)));
    const conversions = indexes.own.conversionsOf(index, key, entries);
    if (rowsOfEntries(index, key, { stored: entries, conversions }).has(row.key)) return [];
    return { key, reason: "the index has an entry that this session does not have" };
  });
}
