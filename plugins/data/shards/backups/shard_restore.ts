/**
 * The requests with which a restore replaces one shard's data by that of a backup.
 *
 * A restore sends:
 * 1. `close`: the shard stops serving, and waits for its running handlers.
 * 2. `clear`, repeatedly, until all old rows are deleted. The shard is then _loading_.
 * 3. `load`, for each block of the backup.
 * 4. `open`: the shard serves again.
 *
 * The phase is a replicated row (term/restore_state.ts), so it survives a failover. Requests carry
 * their _run_, the fencing token of the restore's lock, so a superseded restore changes nothing.
 *
 * A subscriber must never see an event number twice. So the steps raise the shard's _event floor_,
 * above which new events are numbered, past the deleted sessions and the backup's own.
 *
 * Two more requests stand apart. `scan` reads states even from a closed shard, and `unpause` ends
 * the pause in which a restore may leave a shard.
 */
import { encode } from "@mycnet/protocols/codec";
import { restoreEventFloor } from "@mycnet/protocols/coordination";
import {
  eventFloor,
  eventFloorRow,
  type Row,
  sessionOfRow,
  viewRecord,
} from "@mycnet/protocols/sessions";
import { MycnetError } from "../../../../core/mod.ts";
import { destinationOfRow, outboxRowsAfter, outboxRowsOf } from "../outbox/outbox_rows.ts";
import { parseDestination } from "../outbox/receiver.ts";
import type { ShardHandlers } from "../primary/feature.ts";
import { busy, checkServing, lockWaitMs, type Primary } from "../primary/primary.ts";
import { addSession, resultRow } from "../records/images.ts";
import { recordsAfter } from "../records/reads.ts";
import type { RestoreRequests } from "../requests/requests.ts";
import { eventRows, resultRows } from "../rows/row_keys.ts";
import { deletionOf, groupRows, recordRows, type RowRange } from "../rows/row_order.ts";
import type { RestoreState } from "../term/restore_state.ts";
import { deletionLimits, readStep } from "../term/scan.ts";

const { after: resultsStart, before: resultsEnd } = resultRows;
const { after: outboxStart, before: outboxEnd } = outboxRowsAfter(undefined);
/** The rows of idempotency results, except the outbox, which is stored among them. */
const resultsWithoutOutbox: readonly RowRange[] = [
  { after: resultsStart, before: outboxStart },
  { after: outboxEnd, before: resultsEnd },
];
/** The most sessions in a page of `scan`. */
const pageRows = 1024;
/** The size of a page of `scan`, and of a log entry of `load`. */
const entryBytes = 1024 * 1024;
/** How much a shard may load during a flush, so that the disk and the CPU work in parallel. */
const loadedAheadBytes = 2 * entryBytes;
/**
 * This row exists while all sessions come from an unfinished restore. No subscriber has seen their
 * events, so deleting them need not raise the event floor.
 */
const unservedRow = "m.unserved";

/** The requests of a restore. */
export const shardRestore: ShardHandlers<Primary, RestoreRequests> = {
  async close(primary, { run }) {
    const { term } = primary;
    const before = term.restore;
    if (before.run !== run) {
      if (!await primary.isRunning(run)) throw superseded();
      // Another request has changed the state during the check. This error makes the sender retry.
      if (term.restore !== before) throw term.notOwner(false);
      setState(primary, { run, phase: "closed" });
    }
    await untilIdle(primary);
  },

  async scan({ term }, { prefix, after }) {
    await term.answer(null);
    const page = recordsAfter(term.copy, { prefix, after, limit: pageRows, maxBytes: entryBytes });
    const rows = page.rows.map((
      { key, value },
    ): [key: string, state: Uint8Array] => [sessionOfRow(key)!, viewRecord(value).state]);
    const next = page.hasMore ? sessionOfRow(page.rows.at(-1)!.key) : undefined;
    return { rows, next };
  },

  async clear(primary, { run, keptReceivers = [] }) {
    const { type, term, subscriptions } = primary;
    await untilIdle(primary);
    const isCleared = phaseOfRun(primary, run) !== "closed"; // Then this request is a repeat.
    if (isCleared) return await term.answer(true);
    for (const part of term.parts) part.clear?.();
    const hadRows = deleteSomeRows(primary, keptReceivers);
    if (hadRows) {
      await term.answer(null);
      await term.copy.checkpoint(0);
      return false;
    }
    primary.repair.skip();
    const floor = restoreEventFloor(type.host.wallTime());
    const loading = { phase: "loading", eventFloor: floor } as const;
    setState(primary, loading, { key: unservedRow, value: encode(true), due: 0 });
    subscriptions.endAll();
    return await term.answer(true);
  },

  async load(primary, { run, sessions, results }) {
    const { type, term } = primary;
    if (phaseOfRun(primary, run) !== "loading") throw superseded();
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
    // Any phase opens: a restore that gives up early also opens what an earlier restore has closed.
    if (term.restore.phase !== "open") {
      if (term.restore.run > run) throw superseded();
      const floor = encode(
        Math.max(lastEvent, eventFloor(term.read), term.restore.eventFloor ?? 0),
      );
      const row = { key: eventFloorRow, value: floor, due: 0 };
      setState(primary, { run, phase: "open", isPaused }, row, deletionOf(unservedRow));
    } else if (term.restore.run < run) {
      // This run's `close` may still be in flight. Recording the run makes that a no-op.
      setState(primary, { run });
    }
    return term.answer(undefined);
  },

  unpause(primary) {
    if (primary.term.restore.isPaused) setState(primary, { isPaused: false });
    return primary.term.answer(undefined);
  },
};

/** Deletes the next batch of old rows. Returns false if none were left. */
function deleteSomeRows(primary: Primary, keptReceivers: readonly string[]): boolean {
  if (deleteRecords(primary)) return true;
  for (const range of [eventRows, ...resultsWithoutOutbox]) {
    if (primary.term.deleteSome(range)) return true;
  }
  return deleteMessages(primary, keptReceivers);
}

/**
 * Like `Term.deleteSome` for records. It raises the event floor, so their event numbers are not
 * reused.
 */
function deleteRecords({ term }: Primary): boolean {
  const records = readStep(term.copy, recordRows, deletionLimits).rows;
  const lastEvent = Math.max(0, ...records.map((it) => viewRecord(it.value).events?.last ?? 0));
  const rows = records.map((it) => deletionOf(it.key));
  if (lastEvent > eventFloor(term.read) && term.read(unservedRow) === undefined) {
    rows.push({ key: eventFloorRow, value: encode(lastEvent), due: 0 });
  }
  term.write(rows);
  return rows.length > 0;
}

/** Changes the restore state in one entry with some rows, and restarts any repair. */
function setState(primary: Primary, change: Partial<RestoreState>, ...rows: Row[]): void {
  // A shard that resharding has closed refuses for now. The resharding has lost its lock to this
  // restore, so the shard is about to open by itself.
  if (primary.term.restore.resharding !== undefined) checkServing(primary);
  primary.term.setRestore(change, rows);
  primary.repair.restart();
}

/** Returns the shard's phase. @throws `conflict` unless this run has closed the shard. */
function phaseOfRun({ term: { restore } }: Primary, run: number): RestoreState["phase"] {
  if (restore.run !== run) throw superseded();
  return restore.phase;
}

function superseded(): MycnetError {
  return new MycnetError("conflict", "the restore has lost its lock, or a shard has lost data", {
    remedy: "Run the restore again.",
  });
}

/** Waits until no key is locked, and all changes so far are committed. */
async function untilIdle({ term, participant }: Primary): Promise<void> {
  if (term.restore.phase !== "open") participant.dropUnprepared("the shard is being restored");
  await term.beforeDeadline(term.locks.idle(), lockWaitMs, () => busy("a session"));
  await term.answer(null);
}

/** Deletes some rows of the outbox. Returns false if only those for `keptReceivers` are left. */
function deleteMessages({ term }: Primary, keptReceivers: readonly string[]): boolean {
  let destination: string | undefined;
  while (true) {
    const [row]: Iterable<Row> = term.copy.scan(outboxRowsAfter(destination));
    if (row === undefined) return false;
    destination = destinationOfRow(row.key)!;
    if (keptReceivers.includes(parseDestination(destination).type)) continue;
    return term.deleteSome(outboxRowsOf(destination));
  }
}
