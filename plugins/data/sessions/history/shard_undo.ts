/**
 * Sets sessions back to earlier states from their history, on a shard's primary.
 *
 * `undo` takes back all changes that have one id, such as those of a bulk operation. It must not
 * erase later work, so it skips a session that anything else has changed since. `revert` sets one
 * session to the state at a position, whatever has happened since.
 *
 * Both record their own changes with an id, by which a retry is recognized.
 *
 * An undo's `target` is the id to take back, and its `id` is its own. A change _stands_ unless a
 * later undo has taken it back. A revert's `before` selects the state before the change at its
 * position, instead of the one after.
 */
import type { StoredTimer } from "@mycnet/protocols/sessions";
import { MycnetError } from "../../../../core/mod.ts";
import { addUndoCounts, noUndoCounts, type UndoCounts } from "../../../shared/views/undo_views.ts";
import { refusalOf, writeState } from "../primary/state_writer.ts";
import { isSameState } from "../requests/states.ts";
import { busy, checkServing, lockKey, untilCurrent } from "../../shards/primary/primary.ts";
import type { Cause } from "../../shards/term/term_part.ts";
import { changesOf } from "./chains.ts";
import { acceptEarlierState } from "./earlier_state.ts";
import type { HistoryHandlers, HistoryPrimary } from "./history_primary.ts";
import type { HistoryRow, RecordedChange } from "./requests.ts";
import {
  changeRow,
  decodeChange,
  endPosition,
  erasuresAfter,
  positionsPerMs,
  viewChange,
} from "./rows.ts";

const page = { changes: 2048, bytes: 1024 * 1024, sessions: 128 };
/** How many changes of a session are searched for an earlier change of the same request. */
const earlierChanges = 4096;
/** The shorter search for a bulk update, a deletion or an undo. Only an import may repeat a key. */
const earlierBulkChanges = 16;
/** A session with this many later changes is skipped, even if they were all undone. */
const laterChanges = 256;
/** The longest pause that is assumed between two changes of one operation, in ms. */
const maxPauseMs = 60 * 60_000;

type Change = Omit<RecordedChange, "before">;

/** The requests that undo changes. */
export const shardUndo: HistoryHandlers<"undo" | "revert"> = {
  async undo(primary, { id, target, after, dryRun }, { runQuery, by }) {
    const { type, term, history } = primary;
    await untilCurrent(primary);
    checkServing(primary);
    history.checkKept();
    const from = Math.max(after, history.start);
    await term.copy.prefetchRange(changeRow(from), page.changes);
    const { found, next } = await runQuery(
      `searches of the history of ${type.name}`,
      (step) => step(() => findChanges(primary, target, from)),
    );
    const cause = { kind: "undo", name: target, id, by } as const;
    // All at once, so that busy sessions share one wait.
    const outcomes = await Promise.all(
      found.map(decodeChange).map((change) =>
        undoFrom(primary, change, cause, dryRun).catch((error) =>
          failed(change.key, refusalOf(error))
        )
      ),
    );
    const counts = outcomes.reduce<UndoCounts>(addUndoCounts, noUndoCounts);
    const [firstPosition = endPosition] = found.at(0) ?? [];
    const completeFrom = firstCompletePosition(primary);
    return await term.answer({ ...counts, firstPosition, completeFrom, next });
  },

  async revert(primary, { id, key, position, before }, { by }) {
    const { term, history } = primary;
    using _lock = await lockKey(primary, key);
    await term.answer(null); // Waits for the commit of the session's earlier changes.
    checkServing(primary);
    history.checkKept();
    const isRetry = changesBelow(primary, key, endPosition).take(laterChanges).some((it) =>
      it.cause.id === id
    );
    if (isRetry) return { unknownTimers: 0 };
    const change = changeToRevert(primary, key, position, before);
    const wanted = before ? change.before : change.after;
    const state = wanted && await acceptEarlierState(primary, key, wanted);
    const deletion = state && deletionToRevert(primary, change, before);
    const { timers, counts } = timersAfter(primary, key, deletion);
    await writeState(primary, key, state, { kind: "operator", name: "revert", id, by }, { timers });
    return await term.answer({ unknownTimers: counts.unknownTimers ?? 0 });
  },
};

/**
 * Returns the position from which an operation is known to be whole in the history. One whose first
 * change is close to the history's start may have had earlier changes, which have expired.
 * Positions grow with the clock, so "close" is the longest pause within an operation.
 */
function firstCompletePosition({ history: { start, settings } }: HistoryPrimary): number {
  const marginMs = Math.min(maxPauseMs, settings.retentionMs / 2);
  // A start of 0 means that nothing has expired or was dropped.
  return start === 0 ? 0 : start + marginMs * positionsPerMs;
}

/** Finds a request's first change of each session, in the next page of the history. */
function findChanges(
  primary: HistoryPrimary,
  target: string,
  after: number,
): { found: HistoryRow[]; next: number | undefined } {
  const { history } = primary;
  const found: HistoryRow[] = [];
  let last = history.committed;
  for (const row of history.changesAfter(after, page.changes, page.bytes)) {
    const change = viewChange(row);
    last = change.position;
    if (change.cause.id !== target) continue;
    if (isFirstOfItsRequest(primary, change)) found.push(row);
    if (found.length >= page.sessions) break;
  }
  return { found, next: last < history.committed ? last : undefined };
}

function isFirstOfItsRequest(primary: HistoryPrimary, { key, position, cause }: Change): boolean {
  const isBulk = cause.kind === "undo" || (cause.kind === "operator" && cause.name !== "import");
  const searched = isBulk ? earlierBulkChanges : earlierChanges;
  return !changesBelow(primary, key, position).take(searched).some((it) =>
    it.cause.id === cause.id
  );
}

/** Sets the state from before a request's first change, unless the session has changed since. */
async function undoFrom(
  primary: HistoryPrimary,
  first: RecordedChange,
  cause: Cause,
  dryRun: boolean,
): Promise<Partial<UndoCounts>> {
  const { term } = primary;
  const { key, position, before } = first;
  if (first.erases) throw new MycnetError("invalid_argument", "its history was erased");
  using lock = await lockKey(primary, key).catch(() => undefined);
  await term.prefetch(key);
  checkServing(primary);
  if (lock === undefined) return failed(key, busy("the session").message);
  const later = changesAbove(primary, key, position).take(laterChanges).toArray().reverse();
  const standing = withoutUndone([first, ...later]);
  const isUndoneAlready = !standing.includes(first);
  if (isUndoneAlready) {
    const isRetry = later.some((it) => it.cause.id === cause.id);
    return isRetry ? { undone: 1 } : { unchanged: 1 };
  }
  if (hasChangedSince(primary, first, later, standing)) return { skipped: 1, skippedKeys: [key] };
  if (isSameState(term.recordOf(key), before)) return { unchanged: 1 };
  const state = before && await acceptEarlierState(primary, key, before, dryRun);
  // `standing` has the newest change first, so this finds the oldest deletion.
  const deletion = state && standing.findLast((it) => it.after === undefined);
  const { timers, counts } = timersAfter(primary, key, deletion);
  if (!dryRun) await writeState(primary, key, state, cause, { timers });
  return { undone: 1, ...counts };
}

/** True if anything but the request of `first` has changed its session since, or may have. */
function hasChangedSince(
  { term }: HistoryPrimary,
  first: Change,
  later: readonly Change[],
  standing: readonly Change[],
): boolean {
  const mayHaveUnreadChanges = later.length === laterChanges;
  const hasLaterWork = standing.some((it) => it.cause.id !== first.cause.id || it.erases);
  if (mayHaveUnreadChanges || hasLaterWork) return true;
  // A restore or a loss of data changes a session without a trace in its history.
  const lastRecorded = (later.at(-1) ?? first).after;
  return !isSameState(term.recordOf(first.key), lastRecorded);
}

function failed(key: string, reason: string): Partial<UndoCounts> {
  return { failed: 1, failures: [{ key, reason }] };
}

/** @throws `not_found` unless the history still has the state that a revert asks for. */
function changeToRevert(
  { type, term, history }: HistoryPrimary,
  key: string,
  position: number,
  wantsStateBefore: boolean,
): RecordedChange {
  const row = history.changeAt(position);
  const change = row && decodeChange(row);
  // An erasure removes all of a session's states before it.
  const hasLaterErasure = term.copy.scan(erasuresAfter(key, position)).some(() => true);
  const isErased = hasLaterErasure || (wantsStateBefore && change?.erases);
  if (change?.key === key && !isErased) return change;
  const message = `the history of ${type.name}/${key} has no such state at position ${position}`;
  const remedy = "`mycnet sessions history` lists the positions.";
  throw new MycnetError("not_found", message, { remedy });
}

/**
 * Returns the deletion whose timers a revert restores: `entry` if the revert goes back before that
 * deletion, or else the last change of a session that is absent now.
 */
function deletionToRevert(
  primary: HistoryPrimary,
  entry: Change,
  wantsStateBefore: boolean,
): Change | undefined {
  if (wantsStateBefore && entry.after === undefined) return entry;
  if (primary.term.recordOf(entry.key) !== undefined) return undefined;
  return changesBelow(primary, entry.key, endPosition).find(() => true);
}

/**
 * Adds the timers of a deletion to a session's present ones, which win if they have the same name.
 */
function timersAfter(
  { type, term, history }: HistoryPrimary,
  key: string,
  deletion: Change | undefined,
): { timers?: readonly StoredTimer[]; counts: Partial<UndoCounts> } {
  if (deletion === undefined) return { counts: {} };
  const row = history.changeAt(deletion.position);
  const deleted = row && decodeChange(row).timers;
  // Older rows do not record the timers of a deletion.
  if (deleted === undefined) return { counts: { unknownTimers: 1 } };
  const present = term.recordOf(key)?.timers ?? [];
  const presentNames = present.map((it) => it.name);
  const restored = deleted.filter((it) => !presentNames.includes(it.name));
  const overdue = restored.filter((it) => it.due <= type.host.wallTime());
  const counts = { restoredTimers: restored.length, overdueTimers: overdue.length };
  return { timers: [...present, ...restored], counts };
}

/**
 * Returns the changes that are still in effect, the newest first. It leaves out migrations, and
 * each undo together with the changes that it has taken back. An undo's `name` is the id of those.
 * Going from the newest lets an undo be undone too: of A, undo(A) and undo(undo(A)), A stands.
 */
function withoutUndone(changes: readonly Change[]): Change[] {
  const ids = new Set(changes.map((it) => it.cause.id));
  const undone = new Set<string | undefined>();
  const standing: Change[] = [];
  for (const change of changes.toReversed()) {
    const { kind, id, name } = change.cause;
    if (kind === "migration" || undone.has(id)) continue;
    if (kind === "undo" && ids.has(name)) undone.add(name);
    else standing.push(change);
  }
  return standing;
}

/** Yields a session's changes before one of them, newest first. */
function changesBelow(
  { history }: HistoryPrimary,
  key: string,
  below: number,
): IteratorObject<Change> {
  return changesOf(history, key, below).map(viewChange);
}

/** Yields a session's changes after one of them, newest first. */
function* changesAbove({ history }: HistoryPrimary, key: string, above: number): Generator<Change> {
  for (const row of changesOf(history, key)) {
    const [position] = row;
    if (position <= above) return;
    yield viewChange(row);
  }
}
