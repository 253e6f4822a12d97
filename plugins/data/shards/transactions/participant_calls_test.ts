/** The calls of a branch, up to its prepare or its end. */
import assert from "node:assert/strict";
import { decode } from "@mycnet/protocols/codec";
import type { NodeDescription } from "@mycnet/protocols/identity";
import { receiptLimits, recordRow } from "@mycnet/protocols/sessions";
import { peerDown } from "../../../../core/mod.ts";
import { type Handler, TestParticipant } from "../../../../tests/doubles/participant.ts";
import { isPending } from "../../../../tests/doubles/pending.ts";
import { rowOf } from "./fakes.ts";
import { isBranchLost, maxBranches, termOf } from "./wire.ts";

const megabyte = 1024 * 1024;
const read = (key: string): Handler => (it) => ({ result: decode(it.read(recordRow(key))!) });

Deno.test("a branch reads its own changes over the shard's rows, and hides them", async () => {
  await using it = await TestParticipant.open();
  it.shard.term.write([rowOf("k", "stored")]);
  const tx = it.begin(1);
  assert.equal(await tx.call("k", read("k"))(), "stored");
  await tx.write("k", "staged");
  assert.equal(await tx.call("k", read("k"))(), "staged");
  assert.equal(it.valueOf("k"), "stored");
});

Deno.test("a retry of a call gets its result, during and after its only run", async () => {
  await using it = await TestParticipant.open();
  const slow = Promise.withResolvers<void>();
  let runs = 0;
  const send = it.begin(1).call("k", () => {
    runs++;
    return slow.promise.then(() => ({ result: "done" }));
  });
  const early = Promise.all([send(), send()]);
  assert.ok(await isPending(early));
  slow.resolve();
  assert.deepEqual([...await early, await send(), runs], ["done", "done", "done", 1]);
});

Deno.test("a retry of a failed call does not get the result of the call before it", async () => {
  await using it = await TestParticipant.open();
  const tx = it.begin(1);
  await tx.call("k", () => ({ result: "first" }))();
  const send = tx.call("k", () => Promise.reject(new Error("it fails")));
  await assert.rejects(send(), /it fails/);
  await assert.rejects(send(), /it fails/);
});

Deno.test("a retry that waits for a branch which then ends takes no lock", async () => {
  await using it = await TestParticipant.open();
  const slow = Promise.withResolvers<object>();
  const tx = it.begin(1);
  const send = tx.call("k", () => slow.promise);
  const refused = [assert.rejects(send(), isBranchLost), assert.rejects(send(), isBranchLost)];
  await tx.send("abort");
  slow.resolve({});
  await Promise.all(refused);
  assert.equal(it.shard.term.locks.isHeld("k"), false);
});

Deno.test("a call that is late, or follows one with an unknown outcome, does not run", async () => {
  await using it = await TestParticipant.open();
  const tx = it.begin(1);
  const first = tx.call("k");
  await first();
  await tx.write("k");
  await assert.rejects(first(), /late duplicate/);
  await assert.rejects(tx.write("k", 2, { succeeded: 1 }), /one of its calls is unknown/);
});

Deno.test("a branch that has ended never starts again", async () => {
  await using it = await TestParticipant.open();
  const tx = it.begin(1);
  const first = tx.call("k");
  await first();
  await tx.send("abort");
  await assert.rejects(first(), isBranchLost);
  await assert.rejects(tx.write("k"), isBranchLost);
  it.failOver();
  await assert.rejects(first(), (error) => termOf(error) === "0.2");
});

Deno.test("a branch that names no term does not start again after a failover", async () => {
  await using it = await TestParticipant.open();
  const first = it.begin(1, { term: undefined }).call("k");
  await first();
  it.failOver();
  await assert.rejects(first(), isBranchLost);
});

Deno.test("a shard does not remember the first calls of past callers without a limit", async () => {
  await using it = await TestParticipant.open();
  const firstCalls = Array.from(
    { length: receiptLimits.idleClients + 1 },
    (_, at) => it.begin(at, { caller: `node-${at}` }).call(`${at}`, () => ({ result: "ran" })),
  );
  await Promise.all(firstCalls.map((send) => send()));
  await it.shard.host.advance(20_000);
  await it.begin(5000).write("k");
  assert.equal(await firstCalls[0](), "ran");
});

Deno.test("a call waits for the log only if its result may rest on a lost entry", async () => {
  await using it = await TestParticipant.open();
  it.shard.stall();
  const first = it.begin(1).write("a");
  assert.ok(await isPending(first), "the next term must know that the shard has transactions");
  it.shard.resume();
  await first;
  it.shard.stall();
  assert.equal(await isPending(it.begin(2).write("b")), false);
  it.shard.term.write([rowOf("c", 1)]);
  assert.ok(await isPending(it.begin(3).write("c")));
});

Deno.test("a handler starts once its session is read, and only if the branch lives", async () => {
  await using it = await TestParticipant.open();
  const reading = Promise.withResolvers<void>();
  it.shard.copy.prefetch = () => reading.promise;
  const tx = it.begin(1);
  const call = tx.call("k", () => assert.fail("the handler has run"))();
  assert.ok(await isPending(call));
  await tx.send("abort");
  reading.resolve();
  await assert.rejects(call, isBranchLost);
});

Deno.test("a pending move holds new branches back, and sends them to the next primary", async () => {
  await using it = await TestParticipant.open();
  const started = it.begin(1);
  await started.write("a");
  const moved = Promise.withResolvers<void>();
  it.runner.holdForMove = () => moved.promise;
  Object.defineProperty(it.shard.term.handlers, "isMoving", { value: true });
  const held = it.begin(2).write("b");
  await started.write("a");
  assert.ok(await isPending(held));
  it.shard.term.close();
  moved.resolve();
  await assert.rejects(held, { code: "unavailable", mayHaveRun: false });
});

Deno.test("a shard starts no branch that it could not recover", async () => {
  await using inMemory = await TestParticipant.open({ durability: "memory" });
  await assert.rejects(inMemory.begin(1).write("k"), { code: "invalid_argument" });
  await using it = await TestParticipant.open();
  it.recovery.size = 0;
  await assert.rejects(it.begin(1).write("k"), { code: "plugin_missing" });
});

Deno.test("a shard limits the number of its transactions", async () => {
  await using it = await TestParticipant.open();
  for (let at = 0; at < maxBranches; at++) await it.begin(at).call(`${at}`)();
  await assert.rejects(it.begin(maxBranches).write("k"), { code: "overloaded" });
});

Deno.test("rows, derived rows and events all count against a branch's size", async () => {
  await using it = await TestParticipant.open();
  const large = new Uint8Array(megabyte);
  const tx = it.begin(1);
  for (const key of ["a", "a", "a", "b"]) await tx.write(key, large);
  const next = { previous: 4, succeeded: 4 };
  const tooLarge = { code: "too_large" };
  await assert.rejects(tx.write("c", large, next), tooLarge);
  await assert.rejects(
    tx.call(
      "c",
      () => ({ notice: { key: "c", lastEvent: 1, events: [large], deleted: false } }),
      next,
    )(),
    tooLarge,
  );
  it.shard.term.add({ derivedBytes: () => megabyte });
  await assert.rejects(tx.write("c", 1, next), tooLarge);
});

Deno.test("only its coordinator may use a branch", async () => {
  await using it = await TestParticipant.open();
  const tx = it.begin(1);
  await tx.write("k");
  await assert.rejects(tx.send("abort", [], { caller: "other" }), { code: "permission_denied" });
});

Deno.test("a branch ends with its deadline, its coordinator's link, a wound or the term", async () => {
  await using it = await TestParticipant.open();
  const { host, term } = it.shard;
  const keys = ["late", "cut", "wounded", "lasting"];
  const held = () => keys.filter((key) => term.locks.isHeld(key));
  await it.begin(1, { leftMs: 100 }).write("late");
  await it.begin(2, { caller: "far" }).write("cut");
  const wounded = it.begin(3);
  await wounded.write("wounded");
  await it.begin(4).write("lasting");
  await host.advance(500);
  assert.deepEqual(held(), keys.slice(1));
  host.emit(peerDown, { peer: { id: "far" } as NodeDescription, reason: "cut", left: false });
  assert.deepEqual(held(), keys.slice(2));
  it.participant.wound(wounded.id, "a test says so");
  assert.deepEqual(held(), keys.slice(3));
  it.failOver();
  assert.deepEqual([held(), term.deadlines.size], [[], 0]);
});

for (const steps of [["decide"], ["prepare", "commit"]] as const) {
  Deno.test(`a busy key refuses a call that has no time left to ${steps.at(-1)}`, async () => {
    await using it = await TestParticipant.open();
    const slow = [1, 2, 3].map((age) => it.begin(age));
    const calls = slow.map((tx) => tx.write("k"));
    const refused = assert.rejects(it.begin(4, { leftMs: 1300 }).write("k"), {
      code: "overloaded",
    });
    for (const [at, tx] of slow.entries()) {
      await calls[at];
      await it.shard.host.advance(400);
      for (const verb of steps) await tx.send(verb);
    }
    await refused;
  });
}

Deno.test("a new shard refuses a transaction that knew the shard which it replaces", async () => {
  const layout = { generation: 1, shards: 2, partitioned: false };
  await using it = await TestParticipant.open({ layout });
  const stale = { term: "old.1" };
  const tx = it.begin(1);
  await tx.write("k");
  await assert.rejects(tx.send("prepare", [], stale), /was resharded/);
  await assert.rejects(tx.write("k", 2, stale), /was resharded/);
  await using original = await TestParticipant.open();
  await assert.rejects(original.begin(1, stale).write("k"), (error) => termOf(error) === "0.1");
});
