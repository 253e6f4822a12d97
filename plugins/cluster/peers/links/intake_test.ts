import assert from "node:assert/strict";
import { noFields } from "@mycnet/protocols/frame";
import { bytes, text } from "../../../../tests/doubles/connections.ts";
import { linked, type } from "../../../../tests/doubles/links.ts";
import { copyOf, ownedBytes, stagedOf } from "../../../../core/kit/slab.ts";
import { Stage } from "./intake.ts";

Deno.test("messages that take long leave others their turn, and none is lost or overtaken", async () => {
  const clock = { now: 1000 };
  await using t = await linked({}, 0, clock);
  const seen: number[] = [];
  let most = 0;
  let inTurn = 0;
  t.b.handlers.set(type, {
    message: (_link, _fields, body) => {
      clock.now += 3;
      seen.push(Number(text(body)));
      if (inTurn++ === 0) void t.host.barrier().then(() => inTurn = 0);
      most = Math.max(most, inTurn);
    },
  });
  for (let at = 0; at < 300; at++) t.a.link.send(type, noFields, bytes(`${at}`));
  while (seen.length < 300) await t.host.barrier();
  assert.deepEqual(seen, Array.from({ length: 300 }, (_, at) => at));
  assert.ok(most <= 2, `${most} messages, ${3 * most} ms, in one turn`);
  assert.ok(t.a.link.usable && t.b.link.usable);
});

Deno.test("what a peer said before it left is handled, however long that takes", async () => {
  const clock = { now: 1000 };
  await using t = await linked({}, 0, clock);
  let seen = 0;
  t.b.handlers.set(type, {
    message: () => {
      clock.now += 10;
      seen++;
    },
  });
  for (let at = 0; at < 20; at++) t.a.link.send(type, noFields, bytes("last words"));
  void t.a.link.goodbye("shutting_down", "over");
  await t.host.until(() => t.b.reason !== undefined);
  assert.equal(seen, 20);
  assert.equal(t.b.reason?.kind, "goodbye");
});

Deno.test("a chunk is staged after one of small messages, and read where it is after one of large ones", () => {
  const counters = { messagesReceived: 0 };
  const stage = new Stage(counters);
  const chunk = new Uint8Array(2048).fill(7);
  const reads = (messages: number) => {
    const placed = stage.place(chunk);
    counters.messagesReceived += messages;
    return placed === chunk ? "there" : "staged";
  };
  assert.equal(reads(20), "there", "nothing is known yet");
  assert.equal(reads(1), "staged");
  assert.equal(reads(0), "there", "it was one of 2 KiB");
  assert.equal(reads(4), "there", "that was a piece of one");
  assert.equal(reads(4), "staged", "four of half a KiB");
});

Deno.test("the end of a large message does not have the next one staged", () => {
  const counters = { messagesReceived: 0 };
  const stage = new Stage(counters);
  const large = new Uint8Array(64 * 1024);
  const end = large.subarray(0, 100);
  for (let i = 0; i < 5; i++) {
    assert.equal(stage.place(large), large);
    assert.equal(stage.place(end), end);
    counters.messagesReceived++;
  }
});

Deno.test("what is staged outlives its chunk, and is its owner's without another copy if it is small", () => {
  const chunk = new Uint8Array(1000).fill(7);
  const staged = stagedOf(chunk);
  chunk.fill(9);
  const small = staged.subarray(10, 20);
  const large = staged.subarray(20, 900);
  assert.equal(ownedBytes(small), small);
  assert.notEqual(
    ownedBytes(large).buffer,
    staged.buffer,
    "it would keep much that is not its own",
  );
  assert.notEqual(ownedBytes(chunk.subarray(0, 10)).buffer, chunk.buffer);
  assert.notEqual(copyOf(small).buffer, small.buffer);
  for (let i = 0; i < 200; i++) stagedOf(chunk);
  assert.deepEqual(small, new Uint8Array(10).fill(7));
  assert.ok(staged.buffer.byteLength <= 64 * 1024);
  assert.throws(() => structuredClone(staged, { transfer: [staged.buffer] }));
});
