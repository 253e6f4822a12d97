/** Wound-wait between transactions, and their queueing with plain calls. */
import assert from "node:assert/strict";
import { sessionLimits } from "../../../../core/mod.ts";
import { isPending } from "../../../../tests/doubles/pending.ts";
import { KeyLocks } from "../term/key_locks.ts";
import { idOf } from "./fakes.ts";
import { ShardLocks } from "./shard_locks.ts";

const oldest = idOf(1);
const older = idOf(2);
const younger = idOf(3);

function start() {
  const keys = new KeyLocks("things");
  const aborted: string[] = [];
  const release = (id: string) => locks.release(id, () => new Error("it has ended"));
  const locks: ShardLocks = new ShardLocks(keys, (id, why) => {
    aborted.push(id);
    locks.release(id, () => new Error(why));
  });
  return { keys, locks, aborted, release };
}

/** Has two transactions hold the key "k" for 400 ms each after a wait, until the time 800. */
function teachDuration({ locks, release }: ReturnType<typeof start>): void {
  for (const sinceMs of [0, 400]) {
    const id = idOf(100 + sinceMs);
    locks.acquire(id, "k");
    locks.checkTimeLeft(id, "add", "k", 10_000, sinceMs);
    locks.recordEnd(id, sinceMs + 400);
    release(id);
  }
}

Deno.test("a transaction takes a key once, and keeps plain calls out until it ends", () => {
  const { keys, locks, release } = start();
  assert.equal(locks.acquire(older, "k"), undefined);
  assert.equal(locks.acquire(older, "k"), undefined);
  release(younger);
  assert.ok(keys.isHeld("k"));
  release(older);
  assert.deepEqual([keys.isHeld("k"), locks.keysOf(older)], [false, []]);
});

Deno.test("an older transaction aborts the holder, unless that is prepared", async () => {
  const { locks, aborted, release } = start();
  locks.acquire(younger, "k");
  await locks.acquire(older, "k");
  locks.prepare(older);
  const turn = locks.acquire(oldest, "k");
  assert.ok(await isPending(turn));
  assert.deepEqual(aborted, [younger]);
  release(older);
  await turn;
  assert.deepEqual(locks.keysOf(oldest), ["k"]);
});

Deno.test("a transaction that has waited for one key waits for the next one too", async () => {
  const { keys, locks } = start();
  for (const key of ["a", "b"]) {
    keys.acquire(key);
    const turn = locks.acquire(older, key);
    assert.ok(await isPending(turn), key);
    keys.release(key);
    await turn;
  }
  assert.deepEqual(locks.keysOf(older), ["a", "b"]);
});

Deno.test("a transaction that ends behind a plain call leaves the key free", async () => {
  const { keys, locks, release } = start();
  keys.acquire("k");
  const turn = locks.acquire(older, "k")!;
  release(older);
  await assert.rejects(turn, /it has ended/);
  keys.release("k");
  assert.equal(await isPending(keys.idle()), false);
});

Deno.test("a transaction is aborted if the queue of its key is full", async () => {
  const { keys, locks } = start();
  for (let calls = 0; calls <= sessionLimits.queuedCalls; calls++) keys.acquire("k");
  await assert.rejects(locks.acquire(older, "k")!, /too many calls are waiting/);
});

Deno.test("a transaction with too little time left passes its key on at once", async () => {
  const run = start();
  const { keys, locks, release } = run;
  teachDuration(run);
  locks.acquire(older, "k");
  const next = locks.acquire(younger, "k");
  assert.throws(() => locks.checkTimeLeft(older, "add", "k", 100, 800), { code: "overloaded" });
  await next;
  release(older);
  assert.ok(keys.isHeld("k"));
});

Deno.test("only the first wait of a live transaction can refuse it", () => {
  const run = start();
  const { locks } = run;
  teachDuration(run);
  locks.acquire(older, "a");
  locks.checkTimeLeft(older, "add", "a", 100, 800);
  locks.acquire(older, "k");
  locks.checkTimeLeft(older, "add", "k", 100, 800);
  locks.checkTimeLeft(younger, "add", "k", 100, 800);
  assert.deepEqual(locks.keysOf(older), ["a", "k"]);
});
