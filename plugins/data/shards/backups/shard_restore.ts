/** A shard's part in a restore, and the replacement of single sessions. */
import { decode, encode } from "@mycnet/protocols/codec";
import { restoreEventFloor } from "@mycnet/protocols/coordination";
import {
  deleteSession,
  eventFloor,
  eventFloorRow,
  recordRow,
  type Row,
  sessionOfRow,
  type SessionRecord,
  viewRecord,
} from "@mycnet/protocols/sessions";
import { inCleanContext, MycnetError } from "../../../../core/mod.ts";
import type { ResultImage, SessionImage } from "../../../shared/backup/blocks.ts";
import { destinationOfRow, outboxRowsAfter, outboxRowsOf } from "../outbox/outbox_rows.ts";
import { restoreRow, type RestoreState } from "../term/restore_state.ts";
import { groupRows, recordRows, type RowRange } from "../rows/row_order.ts";
import type { Primary } from "../hosting/hosted_shard.ts";
import { parseDestination } from "../outbox/receiver.ts";
import { rowsAreLinked } from "../engines/engine.ts";
import { eventRows, resultRows } from "../rows/row_keys.ts";
import { addSession, resultRow } from "./images.ts";
import { recordsAfter } from "../../sessions/primary/shard_reads.ts";
import { checkServing, type ShardHandlers } from "../primary/request_handlers.ts";
import { busy, lockKey, lockWaitMs } from "../../sessions/primary/state_writer.ts";

/** How long the outcome of `replace` is kept for retries, in ms. */
const receiptMs = 10 * 60_000;
/** The rows of idempotency results around those of the empty key, which are undelivered messages. */
const resultsWithoutOutbox: readonly RowRange[] = [
  [resultRows[0], outboxRowsAfter(undefined)[0]],
  [outboxRowsAfter(undefined)[1], resultRows[1]],
];
const entryBytes = 1024 * 1024;
/** How much a shard loads while it flushes, so that the disk and the CPU work at the same time. */
const loadedAheadBytes = 2 * entryBytes;
/** The most records, and bytes of records, that one request deletes. */
const [clearedRows, clearedBytes] = [1024, 4 * 1024 * 1024];
/** Exists while all sessions come from an unfinished restore, so that no subscriber has seen them. */
const unservedRow = "m.unserved";

type Names = "replace" | "retryTimers" | "scan" | "close" | "clear" | "load" | "open" | "unpause";

/** The requests that change sessions. */
export const shardRestore: ShardHandlers<Names> = {
  async replace(
    primary,
    { id, key, image: given, results, overwrite, eraseHistory },
    _runQuery,
    by,
  ) {
    const { type, term, subscriptions } = primary;
    if (primary.engine !== undefined) throw rowsAreLinked(type.name);
    const image = given && await indexable(primary, given);
    using _lock = await lockKey(primary, key);
    checkServing(primary);
    const earlier = term.resultOf(id, 1);
    if (earlier instanceof Uint8Array) return await term.answer(decode(earlier) as boolean);
    const record = term.recordOf(key);
    const existed = record !== undefined;
    if (existed ? overwrite : image !== undefined || eraseHistory) {
      if (image === undefined && !eraseHistory) term.growth.checkDeletion();
      using _claims = image && await admitImage(primary, image, record);
      checkServing(primary);
      const rows: Row[] = [];
      deleteSession(key, record?.events, term.read, rows);
      if (image) restoreSession(primary, image, record?.events?.[2], rows);
      const time = type.host.wallTime();
      const [expires, result] = [time + receiptMs, encode(existed)];
      const receipt = { client: id, sequence: 1, acknowledged: 0, expires, result };
      const last = [...new Map(rows.map((it) => [it.key, it])).values()];
      const name = image ? "restore" : "delete";
      const cause = { kind: "operator", name, id, by, erased: eraseHistory ? [key] : [] } as const;
      term.append({ time, rows: last, receipt, onCommit: () => subscriptions.end(key) }, cause);
      if (results !== undefined) await replaceResults(primary, key, results);
    }
    return await term.answer(existed);
  },

  async retryTimers(primary, { key }) {
    using _lock = await lockKey(primary, key);
    checkServing(primary);
    return await primary.term.answer(primary.scheduler.losses.retry(key));
  },

  async close(primary, { run }) {
    const { term } = primary;
    const before = term.restore;
    if (before.run !== run) {
      if (!await primary.isRunning(run)) throw superseded();
      if (term.restore !== before) throw term.notOwner(false);
      setState(primary, { run, phase: "closed" });
    }
    await untilIdle(primary);
  },

  async scan({ term }, { prefix, after }) {
    await term.answer(null);
    const page = recordsAfter(term.copy, {
      prefix,
      after,
      limit: clearedRows,
      maxBytes: entryBytes,
    });
    const rows = page.rows.map((
      { key, value },
    ): [string, Uint8Array] => [sessionOfRow(key)!, viewRecord(value).state]);
    return { rows, next: page.hasMore ? rows.at(-1)![0] : undefined };
  },

  async clear(primary, { run, keptReceivers = [] }) {
    const { type, term, subscriptions } = primary;
    await untilIdle(primary);
    if (phaseOf(primary, run) !== "closed") return await term.answer(true);
    primary.indexes.own.makeVoid();
    const time = type.host.wallTime();
    if (
      deleteRecords(primary, time) ||
      [eventRows, ...resultsWithoutOutbox].some((it) => term.deleteSome(it, time)) ||
      deleteMessages(primary, keptReceivers, time)
    ) {
      await term.answer(null);
      await term.copy.checkpoint(0);
      return false;
    }
    primary.repair.skip();
    const loading = { phase: "loading", eventFloor: restoreEventFloor(time) } as const;
    setState(primary, loading, { key: unservedRow, value: encode(true), due: 0 });
    subscriptions.endAll();
    return await term.answer(true);
  },

  async load(primary, { run, sessions, results }) {
    const { type, term } = primary;
    if (phaseOf(primary, run) !== "loading") throw superseded();
    const all = results.map(resultRow);
    const usedEvents = eventFloor(term.read);
    for (const image of sessions) addSession(type, image, usedEvents, all, term.restore.eventFloor);
    const time = type.host.wallTime();
    for (const rows of groupRows(all, entryBytes)) term.load(rows, time);
    await term.answer(null);
    // Rows must not arrive faster than the database takes them.
    if (term.copy.dirtyBytes > loadedAheadBytes) await term.copy.flushed;
  },

  open(primary, { run, isPaused = primary.term.restore.isPaused, lastEvent = 0 }) {
    const { term } = primary;
    // A restore that gives up before it has deleted anything also opens what an earlier one closed.
    if (term.restore.phase !== "open") {
      if (term.restore.run > run) throw superseded();
      const floor = encode(
        Math.max(lastEvent, eventFloor(term.read), term.restore.eventFloor ?? 0),
      );
      const row = { key: eventFloorRow, value: floor, due: 0 };
      const served = { key: unservedRow, value: undefined, due: 0 };
      setState(primary, { run, phase: "open", isPaused }, row, served);
    } else if (term.restore.run < run) {
      setState(primary, { run }); // Its `close` may still be in flight, and must have no effect.
    }
    return term.answer(undefined);
  },

  unpause(primary) {
    if (primary.term.restore.isPaused) setState(primary, { isPaused: false });
    return primary.term.answer(undefined);
  },
};

/** Migrates an older session for a type with indexes, which must check the values that it will have. */
async function indexable({ type, indexes }: Primary, image: SessionImage): Promise<SessionImage> {
  const [key, stateVersion, state, ...rest] = image;
  if (!indexes.admission.isNeeded || stateVersion >= type.stateVersion) return image;
  const record = { stateVersion, state, usedAt: 0, timers: [], events: undefined };
  const migrated = await inCleanContext(() => type.migrate(key, record));
  return [key, migrated.stateVersion, migrated.state, ...rest];
}

/** @throws `unique_violation` if another session has one of its unique values by now. */
function admitImage(
  { indexes }: Primary,
  [key, stateVersion, state]: SessionImage,
  before: SessionRecord | undefined,
): Promise<Disposable> | undefined {
  const call = { deadline: () => lockWaitMs };
  return indexes.admission.admit({ key, before, after: { state, stateVersion }, call });
}

/** Takes a session's idempotency keys back too, or a call that was undone would count as done. */
async function replaceResults(
  { type, term }: Primary,
  key: string,
  results: readonly ResultImage[],
): Promise<void> {
  const prefix = `i${recordRow(key)}`;
  const kept = results.map(resultRow);
  const keptKeys = new Set(kept.map((it) => it.key));
  const append = (rows: Row[]): Promise<unknown> => {
    term.append({ time: type.host.wallTime(), rows });
    return term.answer(null);
  };
  if (kept.length > 0) await append(kept);
  for (let after = prefix;;) {
    const keys = [
      ...term.scan([after, `${prefix}#`], clearedRows).take(clearedRows).map((it) => it.key),
    ];
    if (keys.length === 0) return;
    after = keys.at(-1)!;
    const later = keys.filter((it) => !keptKeys.has(it));
    if (later.length > 0) await append(later.map((key) => ({ key, value: undefined, due: 0 })));
  }
}

/** Adds the writes that restore one session. Its next event follows all that it may have had. */
function restoreSession(
  { type, term }: Primary,
  image: SessionImage,
  lastEvent: number | undefined,
  rows: Row[],
): void {
  const used = lastEvent ?? eventFloor(term.read);
  const floor = Math.max(restoreEventFloor(type.host.wallTime()), used, eventFloor(term.read));
  addSession(type, image, used, rows, floor);
  if (image[6] === undefined) rows.push({ key: eventFloorRow, value: encode(floor), due: 0 });
}

/** Like `Term.deleteSome` for records, but keeps their event numbers from being used again. */
function deleteRecords({ term }: Primary, time: number): boolean {
  const rows: Row[] = [];
  let [bytes, lastEvent] = [0, 0];
  for (const { key, value } of term.copy.scan(recordRows, clearedRows)) {
    lastEvent = Math.max(lastEvent, viewRecord(value).events?.[2] ?? 0);
    rows.push({ key, value: undefined, due: 0 });
    if (rows.length >= clearedRows || (bytes += value.length) >= clearedBytes) break;
  }
  if (lastEvent > eventFloor(term.read) && term.read(unservedRow) === undefined) {
    rows.push({ key: eventFloorRow, value: encode(lastEvent), due: 0 });
  }
  if (rows.length > 0) term.append({ time, rows });
  return rows.length > 0;
}

function setState(primary: Primary, change: Partial<RestoreState>, ...rows: Row[]): void {
  const { type, term, scheduler } = primary;
  const state = { ...term.restore, ...change };
  term.append({ time: type.host.wallTime(), rows: [restoreRow(state), ...rows] });
  term.restore = state;
  scheduler.scanAt(1);
  primary.outbox.resume();
  primary.repair.restart();
  primary.indexes.resume();
  primary.engine?.restart();
}

function phaseOf({ term: { restore } }: Primary, run: number): RestoreState["phase"] {
  if (restore.run !== run) throw superseded();
  return restore.phase;
}

function superseded(): MycnetError {
  return new MycnetError("conflict", "the restore has lost its lock, or a shard has lost data", {
    remedy: "Run the restore again.",
  });
}

async function untilIdle({ term, participant }: Primary): Promise<void> {
  if (term.restore.phase !== "open") participant.dropUnprepared("the shard is being restored");
  await term.beforeDeadline(term.locks.idle(), lockWaitMs, () => busy("a session"));
  await term.answer(null);
}

/** Deletes some rows of the outbox. Returns false if only those for `keptReceivers` are left. */
function deleteMessages(
  { term }: Primary,
  keptReceivers: readonly string[],
  time: number,
): boolean {
  let destination: string | undefined;
  while (true) {
    const [row]: Iterable<Row> = term.copy.scan(outboxRowsAfter(destination), 1);
    if (row === undefined) return false;
    destination = destinationOfRow(row.key)!;
    if (keptReceivers.includes(parseDestination(destination).type)) continue;
    return term.deleteSome(outboxRowsOf(destination), time);
  }
}
