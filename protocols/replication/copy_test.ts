import assert from "node:assert/strict";
import { ShardCopy } from "./mod.ts";

/** Completes all writes of a copy, and returns them. */
function sync(copy: ShardCopy) {
  const writes = [];
  while (copy.hasWrite) {
    assert.ok(writes.length < 10, "the copy never stops writing");
    writes.push(copy.takeWrite());
    copy.handleWritten();
  }
  return writes;
}

/** Returns an empty copy of lineage 7 that has nothing to write. */
function emptyCopy(): ShardCopy {
  const copy = new ShardCopy(0);
  copy.replace(2, 7, 0, 0);
  sync(copy);
  return copy;
}

/** Passes an append with one entry for each of `epochs`, and returns the refusal, if any. */
function append(copy: ShardCopy, epochs: number[], fields = {}) {
  const header = { kind: "append", shard: 0, epoch: epochs.at(-1) ?? 1, lineage: 7, round: 1 };
  const position = { commit: 0, previous: 0, previousEpoch: 0 };
  const entries = epochs.map((it) => Uint8Array.of(it));
  return copy.handleAppend({ ...header, ...position, epochs, entries, ...fields });
}

function restarted(writes): ShardCopy {
  const copy = new ShardCopy(0);
  for (const write of writes) copy.replay(write);
  return copy;
}

const epochsOf = ({ log }: ShardCopy) => log.after(log.base, Infinity).epochs;

Deno.test("entries are acknowledged once, when they are on disk, and again if they are repeated", () => {
  const copy = emptyCopy();
  append(copy, [1, 1]);
  assert.equal(copy.takeAck(), undefined);
  sync(copy);
  assert.deepEqual([copy.takeAck().matched, copy.takeAck()], [2, undefined]);
  append(copy, [1, 1], { round: 5 });
  assert.equal(copy.hasWrite, false);
  assert.deepEqual([copy.takeAck().round, copy.takeAck()], [5, undefined]);
});

Deno.test("a new primary is owed nothing of what the old one sent or asked", () => {
  const asked = emptyCopy();
  append(asked, []);
  append(asked, [2]);
  assert.equal(asked.takeAck(), undefined);

  const copy = emptyCopy();
  append(copy, [1, 1], { round: 9 });
  sync(copy);
  copy.promise(2);
  assert.deepEqual([copy.follows(2), sync(copy)[0].epoch], [false, 2]);
  append(copy, [], { epoch: 2, commit: 2 });
  const { matched, round } = copy.takeAck();
  assert.deepEqual([matched, round, copy.commit, copy.follows(2)], [0, 1, 0, true]);
});

Deno.test("a copy refuses an old epoch, another history and a gap", () => {
  const copy = emptyCopy();
  append(copy, [2]);
  for (const fields of [{ epoch: 1 }, { lineage: 8 }, { previous: 2, previousEpoch: 2 }]) {
    assert.equal(append(copy, [2, 2], fields)?.kind, "reject");
  }
  assert.equal(append(new ShardCopy(0), [1], { lineage: 0 })?.copy, 0);
  assert.deepEqual(epochsOf(copy), [2]);
  assert.equal(append(copy, [2], { previous: 1, previousEpoch: 2 }), undefined);
});

Deno.test("entries that replace others count as durable only after their own write", () => {
  const copy = emptyCopy();
  append(copy, [1, 1]);
  const writes = sync(copy);
  append(copy, [1, 1, 1]);
  writes.push(copy.takeWrite());
  append(copy, [1, 2, 2]);
  copy.handleWritten();
  assert.equal(copy.durable, 1);
  writes.push(...sync(copy));
  assert.deepEqual([copy.durable, epochsOf(restarted(writes))], [3, [1, 2, 2]]);
});

Deno.test("a commit notice counts only from the current primary, and for matching entries", () => {
  const copy = emptyCopy();
  append(copy, [2, 2]);
  copy.handleCommit({ kind: "commit", shard: 0, epoch: 1, commit: 2 });
  assert.equal(copy.commit, 0);
  copy.handleCommit({ kind: "commit", shard: 0, epoch: 2, commit: 5 });
  assert.equal(copy.commit, 2);
});

Deno.test("a replaced copy keeps no entry, write or round of the old one, also after a restart", () => {
  const copy = emptyCopy();
  append(copy, [1, 1, 1, 1], { commit: 4 });
  const writes = [copy.takeWrite()];
  copy.replace(3, 8, 1, 1);
  copy.handleWritten();
  assert.deepEqual([copy.durable, copy.commit, copy.follows(1)], [1, 1, false]);
  assert.equal(copy.hasWrite, true);
  append(copy, [1, 1], { lineage: 8, previous: 1, previousEpoch: 1 });
  const after = restarted([...writes, ...sync(copy)]);
  assert.deepEqual([after.id, after.lineage, after.epoch], [3, 8, 1]);
  assert.deepEqual([after.log.base, after.commit, after.durable], [1, 1, 3]);
  assert.equal(after.hasWrite, false);
});

Deno.test("a restarted copy is verified by an entry of the primary's epoch, or by a new copy", () => {
  const original = emptyCopy();
  append(original, [1]);
  const writes = sync(original);
  const copy = restarted(writes);
  append(copy, [1], { epoch: 2 });
  assert.equal(copy.isVerified, false);
  append(copy, [1, 2], { commit: 3 });
  assert.equal(copy.isVerified, false);
  append(copy, [1, 2, 2], { commit: 3 });
  assert.equal(copy.isVerified, true);

  const replaced = restarted(writes);
  replaced.replace(3, 7, 5, 1);
  assert.equal(replaced.isVerified, true);
});

Deno.test("the record is written once, and outlives later writes and a restart", () => {
  const copy = emptyCopy();
  const record = Uint8Array.of(4, 2);
  copy.remember(record);
  const writes = sync(copy);
  append(copy, [1]);
  writes.push(...sync(copy));
  assert.deepEqual(writes.map((it) => it.record.length), [2, 0]);
  assert.deepEqual(restarted(writes).record, record);
  assert.deepEqual(restarted([copy.summary(1)]).record, record);
});

Deno.test("the commit position is stored once, after a tick in which it has not moved", () => {
  const copy = emptyCopy();
  append(copy, [1, 1]);
  sync(copy);
  copy.commitTo(2);
  const stored = Array.from({ length: 3 }, () => {
    copy.handleTick();
    return sync(copy).map((it) => it.commit);
  });
  assert.deepEqual(stored, [[], [2], []]);
});

Deno.test("a copy without a disk has nothing left to write", () => {
  const copy = emptyCopy();
  append(copy, [1, 1], { commit: 2 });
  copy.skipWrites();
  copy.handleTick();
  copy.handleTick();
  assert.deepEqual([copy.applicable, copy.hasWrite], [2, false]);
});
