/**
 * The requests with which a backup reads one shard as of a single point in time, its cut. The cuts
 * of all shards are consistent because there is a moment at which all shards hold: no change after
 * one cut can have caused a change before another.
 *
 * A backup sends:
 * 1. `hold`, which marks the cut and pauses the effects of later entries. If the disks are full, it
 *    sends `holdInMemory` instead, which writes nothing.
 * 2. `release`, once all shards hold. The shard then goes on changing.
 * 3. `read`, repeatedly, for the cut's sessions in blocks.
 * 4. `endCut`, which frees the old rows that the cut has saved.
 *
 * Before that, `takesWrites` finds out which kind of hold is possible, by committing an empty
 * change.
 */
import { eventFloor } from "@mycnet/protocols/sessions";
import { MycnetError, raceTimeout } from "../../../../core/mod.ts";
import {
  blockBytes,
  packBlock,
  type ResultImage,
  type SessionImage,
} from "../../../shared/backup/blocks.ts";
import type { ShardHandlers } from "../primary/feature.ts";
import { checkServing, type Primary } from "../primary/primary.ts";
import { eventBytesOf, eventsOf, imageOf, resultOf } from "../records/images.ts";
import type { BackupRequests } from "../requests/requests.ts";
import { resultRows } from "../rows/row_keys.ts";
import { recordRows, type RowRange } from "../rows/row_order.ts";
import { type Cut, type CutRows, MemoryCut } from "../store/mod.ts";
import { decodeWork, slotRows } from "../transactions/prepared_store.ts";

/** The most sessions in a block, which bounds the time that a read blocks the event loop. */
const blockSessions = 1024;
/** Reading a session with events costs as much as reading this many without. */
const eventsCost = 16;

/** How long a shard may take to commit a change and still count as writable, in ms. */
const probeMs = 3000;
/** Before a cut in memory, entries in flight get this long to commit, in ms. */
const settleMs = 200;
/** A cut in memory ends after this time, in case its backup has failed, in ms. */
const memoryCutMs = 12 * 3_600_000;

/** The hold of each primary. It is disposed on release, or when it has lasted too long. */
const holds = new WeakMap<Primary, DisposableStack>();

/** The requests of a backup. */
export const shardBackup: ShardHandlers<Primary, BackupRequests> = {
  takesWrites(primary) {
    const { type, term } = primary;
    checkServing(primary);
    try {
      term.append({ time: type.host.wallTime(), rows: [] });
    } catch (error) {
      if (term.isRefusal(error) || term.copy.problem !== undefined) return false;
      throw error;
    }
    return raceTimeout(type.host, probeMs, term.answer(true), () => false);
  },

  hold(primary, input) {
    checkServing(primary);
    primary.cut.start(input);
    startHold(primary, input.holdMs);
    return primary.participant.transactionIds();
  },

  async holdInMemory(primary, input) {
    const { type: { host }, term, cut } = primary;
    checkServing(primary);
    startHold(primary, settleMs + input.holdMs);
    await host.sleep(settleMs);
    checkServing(primary);
    const memoryCut = new MemoryCut(input, term);
    cut.inMemory = memoryCut;
    expireLater(primary, input);
    const ids = { prepared: [] as string[], decided: [] as string[] };
    for (const slot of memoryCut.scan(slotRows)) {
      const { id, others } = decodeWork(slot.value);
      const isDecision = others !== undefined; // Only a decision names the other participants.
      if (isDecision) ids.decided.push(id);
      else ids.prepared.push(id);
    }
    return { ...ids, epoch: term.primary.epoch };
  },

  async release(primary, input) {
    const { term } = primary;
    const cut = readableCutOf(primary, input);
    const hold = holds.get(primary);
    if (hold === undefined || hold.disposed) {
      throw new MycnetError("timeout", "a shard could not pause its writes for long enough");
    }
    hold.dispose();
    // A stored cut is a log entry, which must commit. A cut in memory is valid only if no entry has
    // committed since it was taken.
    if (!(cut instanceof MemoryCut)) {
      await term.untilCommitted();
    } else if (cut.sequence !== term.copy.applied) {
      throw new MycnetError("timeout", "a shard was still committing earlier changes");
    }
  },

  async read(primary, input) {
    const isFirstBlock = input.after === "";
    if (isFirstBlock && input.committed.length > 0) {
      for (const commit of applyCommitted(primary, input)) await commit;
    }
    await primary.term.copy.prefetchRange(input.after, blockSessions);
    await untilCutCommitted(primary, input);
    checkServing(primary);
    return readBlock(primary, readableCutOf(primary, input), input.after);
  },

  endCut({ term, cut }, input) {
    if (cut.inMemory?.is(input)) {
      cut.inMemory = undefined;
      return;
    }
    cut.end(input);
    return term.answer(undefined);
  },
};

/**
 * Applies to the cut the transactions that it has only as prepared, but that the backup counts as
 * committed. Each may have megabytes of changes, so it yields a wait after each.
 */
function* applyCommitted(
  primary: Primary,
  input: Cut & { committed: string[] },
): Generator<Promise<null> | undefined> {
  let { after } = slotRows;
  while (true) {
    const cut = readableCutOf(primary, input);
    const { value: slot } = cut.scan({ after, before: slotRows.before }).next();
    if (slot === undefined) return;
    after = slot.key;
    const { id, rows } = decodeWork(slot.value);
    if (!input.committed.includes(id)) continue;
    for (const { key, value } of rows) cut.set(key, value);
    yield untilCutCommitted(primary, input);
  }
}

/** A cut in memory needs no commit, and on a full disk the wait might never end. */
function untilCutCommitted({ cut, term }: Primary, id: Cut): Promise<null> | undefined {
  return cut.inMemory?.is(id) ? undefined : term.untilCommitted();
}

/** Holds back the shard's later entries, until `release` or for at most `holdMs`. */
function startHold(primary: Primary, holdMs: number): void {
  holds.get(primary)?.dispose();
  const hold = new DisposableStack();
  hold.use(primary.term.primary.hold());
  hold.use(primary.type.host.after(holdMs, () => hold.dispose()));
  holds.set(primary, hold);
}

/** Ends a cut in memory eventually. Its backup holds no lock, so a failure cannot be detected. */
function expireLater({ type, term, cut }: Primary, id: Cut): void {
  type.host.sleep(memoryCutMs, term.primary.signal).then(() => {
    if (cut.inMemory?.is(id)) cut.inMemory = undefined;
  }, () => {});
}

/** @throws `conflict` unless the shard can still be read as of this cut. */
function readableCutOf({ cut }: Primary, id: Cut): CutRows | MemoryCut {
  const found = cut.inMemory?.is(id) ? cut.inMemory : cut;
  found.check(id);
  return found;
}

/**
 * Reads the cut's next sessions, and then its idempotency results, up to the size of a block. The
 * answer's `next` is the row to continue after, and is undefined for the last block.
 */
function readBlock(
  { type, term, runner }: Primary,
  cut: CutRows | MemoryCut,
  after: string,
): ReturnType<typeof shardBackup.read> {
  const sessions: SessionImage[] = [];
  const results: ResultImage[] = [];
  let bytes = 0;
  let cost = 0;
  const isFull = (): boolean => cost >= blockSessions || bytes >= blockBytes;
  const pack = (next?: string) => {
    const lastEvent = eventFloor(term.read);
    return {
      ...packBlock({ kind: "sessions", type: type.name, sessions, results, lastEvent }),
      next,
    };
  };
  for (const row of cut.scan(restOf(recordRows, after))) {
    const image = imageOf(row, cut);
    const images = runner.imagesOf?.(image) ?? [image];
    sessions.push(...images);
    bytes += row.key.length + row.value.length + eventBytesOf(image);
    cost += images.length;
    const events = eventsOf(image);
    if (events !== undefined) cost += eventsCost + events.length;
    if (isFull()) return pack(row.key);
  }
  for (const row of cut.scan(restOf(resultRows, after))) {
    results.push(resultOf(row));
    bytes += row.key.length + row.value.length;
    cost++;
    if (isFull()) return pack(row.key);
  }
  return pack();
}

/** Returns the part of a range that follows a key. */
function restOf(range: RowRange, key: string): RowRange {
  return { after: key > range.after ? key : range.after, before: range.before };
}
