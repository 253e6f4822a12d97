/** Answers queries from the committed entries of the shards that this host leads. */
import { recordRow, sessionOfRow, viewRecord } from "@mycnet/protocols/sessions";
import { MycnetError, raceTimeout } from "../../../../core/mod.ts";
import { notFinalized } from "../../../shared/node/cluster_format.ts";
import { needsNewerCode } from "../requests/state_conversion.ts";
import { checkServing } from "../../shards/primary/primary.ts";
import type { QueryStep } from "../../shards/queries/query_scheduler.ts";
import type { ListedSession } from "../../shards/requests/requests.ts";
import { type LiveRow, type RowRange, sortable } from "../../shards/rows/row_order.ts";
import { isParked } from "../../shards/rows/stored_timers.ts";
import type { ShardIndex } from "./catalog.ts";
import type { IndexedPrimary } from "./primary_indexes.ts";
import { isVisible } from "./projected_entries.ts";
import { answering, maxProjections, needsConversion, type Projection } from "./projections.ts";
import { obstacleTo } from "./readiness.ts";
import type { EntriesInput, HostPage, PageInput } from "./requests.ts";
import { affectsReadiness, entryRows, positionOfEntry, sessionIn, termWithin } from "./rows.ts";
import { asStored, indexesFormat, labelOf, levelIn, type StateLevel } from "./spec.ts";

/** A host's page ends with the session that takes its states beyond this size, in bytes. */
const pageBytes = 4 * 1024 * 1024;
/** How long one request waits for a prepared transaction, in ms. Its sender asks again. */
const outcomesMs = 5000;
/** The most sessions that are read ahead, since each may have a megabyte. */
const maxPrefetched = 64;
/** The entries that a count reads in one step. */
const countedRows = 2048;

/** One shard's part of a query. */
interface Part {
  readonly primary: IndexedPrimary;
  readonly index: ShardIndex;
  readonly range: RowRange;
  readonly within: Projection | "stored";
}

/** An entry of a page. */
interface Found {
  readonly primary: IndexedPrimary;
  readonly position: string;
  /** The key of its session, and that of the session's record. */
  readonly key: string;
  readonly row: string;
}

/** The entries of a page. */
interface FoundPage {
  readonly found: readonly Found[];
  readonly hasMore: boolean;
}

/** A shard's next entry in a merge. */
interface Head {
  readonly primary: IndexedPrimary;
  readonly rest: Iterator<LiveRow>;
  readonly position: string;
  /** The position as it is compared. */
  readonly order: string;
}

/** Returns a shard's part of an index that is maintained. @throws `unavailable`, `not_finalized`. */
export function indexOn(primary: IndexedPrimary, signature: string): ShardIndex {
  const { type, term, indexes } = primary;
  checkServing(primary);
  const index = indexes.own.catalog.find(signature);
  if (index !== undefined) return index;
  const label = labelOf(type.name, { name: JSON.parse(signature)[0] });
  if (type.format() < indexesFormat) throw notFinalized(indexesFormat, label);
  throw new MycnetError("unavailable", `shard ${term.primary.shard} does not have ${label}`, {
    remedy: "Host the type with a definition that declares the same index.",
  });
}

/** Like {@linkcode indexOn}, but also adds a level's projection if there is room for it. */
export function indexFor(
  primary: IndexedPrimary,
  signature: string,
  level: StateLevel,
): ShardIndex {
  const { own, builder } = primary.indexes;
  const index = indexOn(primary, signature);
  if (!own.isWritable || (index.projections?.length ?? Infinity) >= maxProjections) return index;
  own.catalog.project(index, level);
  const current = own.catalog.find(signature)!;
  if (current !== index) builder.wake();
  return current;
}

/** @throws `unavailable` while the answer could be partial; `conflict` if waiting cannot help. */
function partOf(primary: IndexedPrimary, input: EntriesInput & Pick<PageInput, "isProbe">): Part {
  const { type, term } = primary;
  const index = indexFor(primary, input.signature, input);
  const obstacle = obstacleTo(primary, index, input);
  if (obstacle === undefined || (obstacle.needsNewerCaller && input.isProbe)) {
    const range = entryRows(index, termWithin(input.partition, input.term), input.range);
    // An operator has no code, and finds what the host's own would.
    const isOperator = input.stateVersion === asStored.stateVersion;
    const level = isOperator ? levelIn(type.definition, index.spec) : input;
    return { primary, index, range, within: answering(index, level) ?? "stored" };
  }
  const { code = "unavailable", reason, remedy, needsNewerHost, needsNewerCaller } = obstacle;
  if (needsNewerCaller) {
    throw needsNewerCode(`${labelOf(type.name, index.spec)} ${reason}`, remedy!);
  }
  if (needsNewerHost && !input.dryRun) term.primary.requestNewerHost?.();
  throw new MycnetError(code, `${labelOf(type.name, index.spec)} ${reason}`, {
    remedy: remedy ?? `\`mycnet sessions indexes ${type.name}\` shows the progress.`,
  });
}

/** Returns a promise if the committed rows may lack a change of the term that was answered before. */
function untilCurrent(
  parts: readonly Part[],
  term: string,
  isWatched = false,
): Promise<unknown> | undefined {
  const confirm = () => allPending(parts, (it) => untilConfirmed(it, isWatched));
  const convert = () => allPending(parts, untilConverted)?.then(confirm) ?? confirm();
  const outcomes = allPending(parts, (it) => untilDecided(it, term));
  if (outcomes === undefined) return convert();
  return raceTimeout(parts[0].primary.type.host, outcomesMs, outcomes, () => {
    const message = "a prepared transaction that changes the result is undecided";
    throw new MycnetError("unavailable", message, {
      remedy: "Check `mycnet transactions` for transactions in doubt.",
    });
  }).then(convert);
}

/** Starts a wait for each item. Returns no promise if none has anything to wait for. */
function allPending<T>(
  items: readonly T[],
  start: (item: T) => Promise<unknown> | undefined,
): Promise<unknown> | undefined {
  const waits = items.map(start).filter((it) => it !== undefined);
  return waits.length > 1 ? Promise.all(waits) : waits[0];
}

function untilConverted({ primary, index, within }: Part): Promise<unknown> | undefined {
  return within === "stored" ? undefined : primary.indexes.builder.projector.catchUp(index, within);
}

/**
 * A query reads committed entries, so it must wait for a commit in three cases:
 * - A transaction was answered before its outcome is committed here.
 * - A watch gets no notice of the changes that were appended before it began.
 * - An index looks ready as soon as that is appended.
 */
function untilConfirmed(
  { primary: { term, participant } }: Part,
  isWatched: boolean,
): Promise<unknown> | undefined {
  const needsCommit = participant.outcomes.isFinishing ||
    term.hasUncommitted((row) => isWatched || affectsReadiness(row));
  return needsCommit ? term.answer(null) : term.confirmRead();
}

/** Waits for the outcomes of the prepared transactions that change sessions with a term. */
function untilDecided(
  { primary, index, within }: Part,
  term: string,
): Promise<unknown> | undefined {
  const { participant, indexes: { own } } = primary;
  const outcomes: Promise<void>[] = [];
  const mayHaveTerm = (value: Uint8Array | undefined): boolean => {
    const entries = own.entriesOfRow(index, value);
    return entries.terms.includes(term) ||
      (within !== "stored" && needsConversion(within, entries));
  };
  for (const work of participant.staged()) {
    for (const row of work.isPrepared ? work.rows : []) {
      const key = sessionOfRow(row.key);
      const outcome = key === undefined ? undefined : participant.outcomes.of(key);
      if (outcome === undefined) continue;
      if (mayHaveTerm(row.value) || mayHaveTerm(own.term.peek(row.key))) outcomes.push(outcome);
    }
  }
  return outcomes.length > 0 ? Promise.all(outcomes) : undefined;
}

/** @throws `unavailable` if a shard has moved, or its entries no longer count. */
function checkUnchanged({ primary, index, within }: Part): void {
  const { id, projections } = indexOn(primary, index.spec.signature);
  const isKept = within === "stored" ||
    projections!.some((it) => it.id === within.id && it.phase !== "filling");
  if (id === index.id && isKept) return;
  throw new MycnetError("unavailable", "the index is being built again");
}

/** Returns the first sessions of some shards. */
export async function readPage(
  primaries: readonly IndexedPrimary[],
  input: PageInput,
  step: QueryStep,
): Promise<HostPage> {
  const parts = primaries.map((it) => partOf(it, input));
  const confirming = untilCurrent(parts, input.term, input.watch !== undefined);
  // The disk is read while the backups confirm, and again only if a shard has changed meanwhile.
  const reading = prefetchPage(parts, input, step);
  if (confirming !== undefined) await Promise.all([reading, confirming]);
  const early = await reading;
  return await step(() => {
    parts.forEach(checkUnchanged);
    const isCurrent = parts.every((it, at) => it.primary.term.copy.applied === early.applied[at]);
    return pageOf(isCurrent ? early.page : firstEntries(parts, input), input);
  });
}

function pageOf({ found, hasMore }: FoundPage, input: PageInput): HostPage {
  const items: HostPage["items"][number][] = [];
  let bytes = 0;
  for (const entry of found) {
    if (bytes >= pageBytes) return { items, hasMore: true };
    const session = listedSession(entry, input.name);
    bytes += session[1];
    items.push([entry.position, session]);
  }
  return { items, hasMore };
}

async function prefetchPage(
  parts: readonly Part[],
  input: PageInput,
  step: QueryStep,
): Promise<{ page: FoundPage; applied: number[] }> {
  await allPending(parts, (it) => it.primary.term.copy.prefetchGroup(it.range, input.isBackward));
  return await step(() => {
    parts.forEach(checkUnchanged);
    const page = firstEntries(parts, input);
    const early = { page, applied: parts.map((it) => it.primary.term.copy.applied) };
    const first = page.found.slice(0, maxPrefetched);
    const reading = allPending(first, (it) => it.primary.term.copy.prefetch(it.row));
    return reading?.then(() => early) ?? early;
  });
}

/** Merges the entries of the shards, up to a page. */
function firstEntries(parts: readonly Part[], { isBackward, limit }: PageInput): FoundPage {
  // The next entry of the page is the last of the array.
  const heads: Head[] = [];
  const advance = (primary: IndexedPrimary, rest: Iterator<LiveRow>): void => {
    const { done, value } = rest.next();
    if (done) return;
    const position = positionOfEntry(value.key);
    const order = parts.length > 1 ? sortable(position) : position;
    let at = heads.length;
    for (; at > 0 && heads[at - 1].order < order !== isBackward; at--) heads[at] = heads[at - 1];
    heads[at] = { primary, rest, position, order };
  };
  for (const { primary, index, range, within } of parts) {
    const { copy } = primary.term;
    const rows = isBackward ? copy.scanBackward(range) : copy.scan(range);
    const isPlain = index.lastProjection === undefined;
    advance(primary, isPlain ? rows : rows.filter((it) => isVisible(it.value, within)));
  }
  const found: Found[] = [];
  while (heads.length > 0 && found.length < limit) {
    const { primary, position, rest } = heads.pop()!;
    const key = sessionIn(position);
    found.push({ primary, position, key, row: recordRow(key) });
    advance(primary, rest);
  }
  return { found, hasMore: heads.length > 0 };
}

function listedSession({ primary: { type, term }, key, row }: Found, name: string): ListedSession {
  const value = term.copy.peek(row);
  if (value === undefined) {
    const message = `${labelOf(type.name, { name })} has an entry without a session`;
    throw new MycnetError("corrupted", message, {
      remedy: `Run \`mycnet sessions rebuild-index ${type.name} ${name}\`.`,
    });
  }
  const { state, stateVersion, changedAt = 0, timers } = viewRecord(value);
  const listed = timers.map((it) => [it[0], it[1], it[2], it[4], isParked(it)] as const);
  return [key, state.length, changedAt, listed, stateVersion, state];
}

/** Counts the entries of some shards. */
export async function countEntries(
  primaries: readonly IndexedPrimary[],
  input: EntriesInput,
  step: QueryStep,
): Promise<number> {
  const parts = primaries.map((it) => partOf(it, input));
  const reads = parts.map((it) => it.primary.term.copy.prefetchGroup(it.range, false));
  await Promise.all([...reads, untilCurrent(parts, input.term)]);
  let total = 0;
  for (const part of parts) {
    for (let after = part.range[0];;) {
      const { count, next } = await step(() => countSome(part, after));
      total += count;
      if (next === undefined) break;
      after = next;
      await part.primary.term.copy.prefetchRange(after, countedRows);
    }
  }
  return total;
}

/** Counts a shard's next entries. `next` is set if more may follow. */
function countSome(part: Part, after: string): { count: number; next: string | undefined } {
  checkUnchanged(part);
  let count = 0;
  let rows = 0;
  for (const row of part.primary.term.copy.scan([after, part.range[1]], countedRows)) {
    rows++;
    if (isVisible(row.value, part.within)) count++;
    if (rows === countedRows) return { count, next: row.key };
  }
  return { count, next: undefined };
}
