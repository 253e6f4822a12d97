/** A shard's part in a backup. `plugins/backups/cut.ts` explains why the cuts are consistent. */
import { eventFloor } from "@mycnet/protocols/sessions";
import { MycnetError } from "../../../core/kernel/errors.ts";
import {
  blockBytes,
  packBlock,
  type ResultImage,
  type SessionImage,
} from "../../shared/backup/blocks.ts";
import { recordRows, resultRows } from "../host/row_order.ts";
import type { Primary } from "../host/shard.ts";
import { decodeWork, slotRows } from "../participant/prepared_store.ts";
import { eventBytesOf, imageOf, resultOf } from "./images.ts";
import { checkServing, type ShardHandlers } from "./shard_handlers.ts";

/** The most sessions in a block, which bounds the time that a read blocks the event loop. */
const blockSessions = 1024;
/** A session with events takes as long to read as this many without. */
const eventsCost = 16;

const holds = new WeakMap<Primary, DisposableStack>();

/** The requests of a backup. */
export const shardBackup: ShardHandlers<"hold" | "release" | "read" | "endCut"> = {
  hold(primary, input) {
    const { type, term, cut, participant } = primary;
    checkServing(primary);
    if (term.primary.hold === undefined) {
      throw new MycnetError("plugin_missing", "a backup needs the built-in replication-log plugin");
    }
    cut.start(input);
    holds.get(primary)?.dispose();
    const hold = new DisposableStack();
    hold.use(term.primary.hold());
    hold.use(type.host.after(input.holdMs, () => hold.dispose()));
    holds.set(primary, hold);
    return participant.transactionIds();
  },

  async release(primary, input) {
    primary.cut.check(input);
    const hold = holds.get(primary);
    if (hold === undefined || hold.disposed) {
      throw new MycnetError("timeout", "a shard could not pause its writes for long enough");
    }
    hold.dispose();
    await primary.term.answer(null);
  },

  async read(primary, input) {
    const { term, cut } = primary;
    if (input.after === "" && input.committed.length > 0) {
      // One transaction at a time, because each may have megabytes of changes.
      for (let [after] = slotRows;;) {
        cut.check(input);
        const { value: slot } = cut.scan([after, slotRows[1]]).next();
        if (slot === undefined) break;
        after = slot.key;
        const { id, rows } = decodeWork(slot.value);
        if (!input.committed.includes(id)) continue;
        for (const { key, value } of rows) cut.set(key, value);
        await term.answer(null);
      }
    }
    await term.answer(null);
    checkServing(primary);
    cut.check(input);
    return readBlock(primary, input.after);
  },

  endCut({ term, cut }, input) {
    cut.end(input);
    return term.answer(undefined);
  },
};

function readBlock(
  { type, term, cut }: Primary,
  after: string,
): ReturnType<typeof shardBackup.read> {
  const sessions: SessionImage[] = [];
  const results: ResultImage[] = [];
  let [bytes, cost] = [0, 0];
  const pack = (next?: string) => {
    const lastEvent = eventFloor(term.read);
    return {
      ...packBlock({ kind: "sessions", type: type.name, sessions, results, lastEvent }),
      next,
    };
  };
  for (const range of [recordRows, resultRows]) {
    for (const row of cut.scan([after > range[0] ? after : range[0], range[1]], blockSessions)) {
      bytes += row.key.length + row.value.length;
      if (range === resultRows) results.push(resultOf(row));
      else {
        const image = imageOf(row, cut);
        sessions.push(image);
        bytes += eventBytesOf(image);
        if (image[6] !== undefined) cost += eventsCost + image[6][2].length;
      }
      if (++cost >= blockSessions || bytes >= blockBytes) return pack(row.key);
    }
  }
  return pack();
}
