/** A shard's part in a backup. `plugins/data/backups/cut.ts` explains why the cuts are consistent. */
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
import { eventBytesOf, imageOf, resultOf } from "../records/images.ts";
import type { BackupRequests } from "../requests/requests.ts";
import { resultRows } from "../rows/row_keys.ts";
import { recordRows } from "../rows/row_order.ts";
import { type Cut, type CutRows, MemoryCut } from "../store/mod.ts";
import { decodeWork, slotRows } from "../transactions/prepared_store.ts";

/** The most sessions in a block, which bounds the time that a read blocks the event loop. */
const blockSessions = 1024;
/** A session with events takes as long to read as this many without. */
const eventsCost = 16;

/** How long a shard may take to commit a change and still count as writable, in ms. */
const probeMs = 3000;
/** How long the entries on their way get to commit before a cut in memory, in ms. */
const settleMs = 200;
/** A cut in memory ends after this time, in case its backup has failed, in ms. */
const memoryCutMs = 12 * 3_600_000;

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
    const own = cut.inMemory = new MemoryCut(input, term);
    expireLater(primary, input);
    const slots = own.scan(slotRows).map((it) => decodeWork(it.value));
    const ids = { prepared: [] as string[], decided: [] as string[] };
    for (const { id, others } of slots) ids[others === undefined ? "prepared" : "decided"].push(id);
    return { ...ids, epoch: term.primary.epoch };
  },

  async release(primary, input) {
    const { term } = primary;
    const cut = cutOf(primary, input);
    const hold = holds.get(primary);
    if (hold === undefined || hold.disposed) {
      throw new MycnetError("timeout", "a shard could not pause its writes for long enough");
    }
    hold.dispose();
    if (!(cut instanceof MemoryCut)) await term.answer(null);
    else if (cut.sequence !== term.copy.applied) {
      throw new MycnetError("timeout", "a shard was still committing earlier changes");
    }
  },

  async read(primary, input) {
    // A cut in memory has only committed rows, and later entries may be waiting for room.
    const stored = () => primary.cut.inMemory?.is(input) ? undefined : primary.term.answer(null);
    if (input.after === "" && input.committed.length > 0) {
      // One transaction at a time, because each may have megabytes of changes.
      for (let [after] = slotRows;;) {
        const cut = cutOf(primary, input);
        const { value: slot } = cut.scan([after, slotRows[1]]).next();
        if (slot === undefined) break;
        after = slot.key;
        const { id, rows } = decodeWork(slot.value);
        if (!input.committed.includes(id)) continue;
        for (const { key, value } of rows) cut.set(key, value);
        await stored();
      }
    }
    await primary.term.copy.prefetchRange(input.after, blockSessions);
    await stored();
    checkServing(primary);
    return readBlock(primary, cutOf(primary, input), input.after);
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

function startHold(primary: Primary, holdMs: number): void {
  holds.get(primary)?.dispose();
  const hold = new DisposableStack();
  hold.use(primary.term.primary.hold());
  hold.use(primary.type.host.after(holdMs, () => hold.dispose()));
  holds.set(primary, hold);
}

/** A backup without a lock leaves no sign of its failure. */
function expireLater({ type, term, cut }: Primary, id: Cut): void {
  type.host.sleep(memoryCutMs, term.primary.signal).then(() => {
    if (cut.inMemory?.is(id)) cut.inMemory = undefined;
  }, () => {});
}

/** @throws `conflict` unless the shard can still be read as of this cut. */
function cutOf({ cut }: Primary, id: Cut): CutRows | MemoryCut {
  const found = cut.inMemory?.is(id) ? cut.inMemory : cut;
  found.check(id);
  return found;
}

function readBlock(
  { type, term, runner }: Primary,
  cut: CutRows | MemoryCut,
  after: string,
): ReturnType<typeof shardBackup.read> {
  const sessions: SessionImage[] = [];
  const results: ResultImage[] = [];
  let bytes = 0;
  let cost = 0;
  const pack = (next?: string) => {
    const lastEvent = eventFloor(term.read);
    return {
      ...packBlock({ kind: "sessions", type: type.name, sessions, results, lastEvent }),
      next,
    };
  };
  for (const range of [recordRows, resultRows]) {
    for (const row of cut.scan([after > range[0] ? after : range[0], range[1]])) {
      bytes += row.key.length + row.value.length;
      if (range === resultRows) results.push(resultOf(row));
      else {
        const image = imageOf(row, cut);
        const images = runner.imagesOf?.(image) ?? [image];
        sessions.push(...images);
        cost += images.length - 1;
        bytes += eventBytesOf(image);
        if (image[6] !== undefined) cost += eventsCost + image[6][2].length;
      }
      if (++cost >= blockSessions || bytes >= blockBytes) return pack(row.key);
    }
  }
  return pack();
}
