import assert from "node:assert/strict";
import { encode } from "@mycnet/protocols/codec";
import {
  eventFloor,
  eventFloorRow,
  eventRow,
  idempotencyRow,
  ReceiptTable,
  recordRow,
} from "@mycnet/protocols/sessions";
import { TestParticipant } from "../../../../tests/doubles/participant.ts";
import { isPending } from "../../../../tests/doubles/pending.ts";
import { eachPage } from "../../../shared/shards/paging.ts";
import { outboxRowsOf } from "../../shards/outbox/outbox_rows.ts";
import type { ReshardRequests, SentRow } from "./requests.ts";
import { eventFloorPart, shardSteps } from "./shard_steps.ts";

const plan = 7;
const layout = { generation: plan, shards: 3, partitioned: false };
const megabyte = 1024 * 1024;
const conflict = { code: "conflict" };
const busy = { waitsFor: "a handler or a transaction" };

function start({ shard, participant }: TestParticipant) {
  const { host, type, term } = shard;
  const outbox: { problem?: string } = {};
  const primary = { type, term, participant, outbox };
  term.add(eventFloorPart(term));
  async function ask<R extends keyof ReshardRequests>(request: R, input: object = {}) {
    const step = shardSteps[request] as (primary: unknown, input: unknown) => unknown;
    return await step(primary, { plan, ...input }) as ReturnType<ReshardRequests[R]>;
  }
  /** Stores a result that expires in 5 s. */
  const addReceipt = (bytes: number) => {
    const expires = host.wallTime() + 5000;
    const result = new Uint8Array(bytes);
    shard.copy.receipts.add({ client: "c", sequence: 1, acknowledged: 0, expires, result });
  };
  const put = (key: string, value = encode(1)) => term.write([{ key, value, due: 0 }]);
  return { host, shard, term, outbox, ask, addReceipt, put };
}

Deno.test("the check counts live results only, and refuses undeliverable messages", async () => {
  await using it = await TestParticipant.open();
  const { host, outbox, ask, addReceipt } = start(it);
  addReceipt(1000);
  assert.ok((await ask("checkReshardable")).receiptBytes >= 1000);
  host.spend(6000);
  assert.equal((await ask("checkReshardable")).receiptBytes, 0);
  outbox.warning = "a queue is full";
  await assert.rejects(ask("checkReshardable"), { ...conflict, message: /a queue is full/ });
});

Deno.test("a shard that a restore has paused or closed is not resharded", async () => {
  await using it = await TestParticipant.open();
  const { term, ask } = start(it);
  for (const request of ["checkReshardable", "closeForPlan"] as const) {
    term.setRestore({ phase: "open", isPaused: true });
    await assert.rejects(ask(request), { ...conflict, message: /a restore has paused/ });
    term.setRestore({ phase: "closed", isPaused: false });
    await assert.rejects(ask(request), { code: "unavailable" });
  }
});

Deno.test("closing aborts unprepared transactions, and a repetition thaws nothing", async () => {
  await using it = await TestParticipant.open();
  const { term, ask } = start(it);
  await it.begin(1).write("k");
  await ask("closeForPlan");
  assert.equal(term.locks.isHeld("k"), false);
  await ask("freeze");
  await ask("closeForPlan");
  assert.equal(term.restore.phase, "frozen");
});

Deno.test("a shard neither drains nor freezes while a handler runs", async () => {
  await using it = await TestParticipant.open();
  const { host, term, ask } = start(it);
  term.locks.acquire("k");
  await ask("closeForPlan");
  const answers = Promise.all([ask("drain"), ask("freeze")]);
  await host.advance(250);
  assert.deepEqual([await answers, term.restore.phase], [[busy, busy], "closed"]);
  term.locks.release("k");
  assert.deepEqual(await ask("drain"), {});
});

Deno.test("a freeze waits for decisions, messages and large results", async () => {
  await using it = await TestParticipant.open();
  const { host, term, ask, addReceipt, put } = start(it);
  const waitsFor = async () => (await ask("freeze") as { waitsFor: string }).waitsFor;
  const tx = it.begin(1);
  await tx.write("k");
  await tx.send("decide", ["other"]);
  const message = `${outboxRowsOf("queue").after}1`;
  put(message);
  addReceipt(3 * megabyte);
  await ask("closeForPlan");
  assert.match(await waitsFor(), /a transaction/);
  await tx.send("forget", [tx.id]);
  assert.match(await waitsFor(), /the delivery of jobs/);
  term.write([{ key: message, value: undefined, due: 0 }]);
  assert.match(await waitsFor(), /callers to acknowledge/);
  host.spend(6000);
  assert.equal(await waitsFor(), undefined);
});

Deno.test("a frozen shard answers only what is committed", async () => {
  await using it = await TestParticipant.open();
  const { shard, ask } = start(it);
  await ask("closeForPlan");
  shard.stall();
  const frozen = ask("freeze");
  assert.ok(await isPending(frozen));
  const page = ask("readRows", { after: "" });
  assert.ok(await isPending(page));
  shard.resume();
  await Promise.all([frozen, page]);
});

Deno.test("the pages of a frozen shard have each row of a key once, and no others", async () => {
  await using it = await TestParticipant.open();
  const { ask, put } = start(it);
  const records = ["a", "b", "c"].map(recordRow);
  const others = [eventRow("a", 1), idempotencyRow("a", "retry")];
  for (const row of records) put(row, new Uint8Array(megabyte / 2));
  for (const row of [...others, eventFloorRow]) put(row);
  await ask("closeForPlan");
  await ask("freeze");
  const pages = await Array.fromAsync(eachPage((after) => ask("readRows", { after })));
  assert.deepEqual(pages.map((it) => it.rows.map(([row]) => row)), [
    records.slice(0, 2),
    records.slice(2),
    ...others.map((row) => [row]),
  ]);
});

Deno.test("a page waits for the disk without blocking", async () => {
  await using it = await TestParticipant.open();
  const { shard, ask } = start(it);
  await ask("closeForPlan");
  await ask("freeze");
  shard.copy.prefetchRange = () => new Promise(() => {});
  assert.ok(await isPending(ask("readRows", { after: "" })));
});

Deno.test("a shard refuses the steps of another phase or plan", async () => {
  await using it = await TestParticipant.open();
  const { ask } = start(it);
  const input = { after: "", rows: [], left: {}, receipts: [] };
  await ask("closeForPlan");
  for (const request of ["readRows", "inherit", "loadRows", "lineageInPlan"] as const) {
    await assert.rejects(ask(request, input), { ...conflict, message: /is closed, not/ });
  }
  await assert.rejects(ask("freeze", { plan: plan + 1 }), /has left the resharding/);
  await ask("freeze");
  assert.equal(await ask("lineageInPlan"), 0);
});

Deno.test("a new shard inherits the highest event floor and all results", async () => {
  await using it = await TestParticipant.open({ layout });
  const { term, ask } = start(it);
  const table = new ReceiptTable();
  table.add({ client: "c", sequence: 1, acknowledged: 0, expires: 1, result: encode(1) });
  await ask("inherit", { left: { "event floor": [3, 9, 0] }, receipts: table.save() });
  assert.equal(eventFloor(term.read), 9);
  assert.deepEqual(term.resultOf("c", 1), encode(1));
});

Deno.test("a load is answered once it is committed, and waits for a slow disk", async () => {
  await using it = await TestParticipant.open({ layout });
  const { shard, ask } = start(it);
  Object.defineProperty(shard.copy, "flushed", { value: new Promise(() => {}) });
  const rows: SentRow[] = [[recordRow("a"), encode(1), 0]];
  shard.stall();
  const loading = ask("loadRows", { rows });
  assert.ok(await isPending(loading));
  shard.resume();
  await loading;
  assert.equal(it.valueOf("a"), 1);
  Object.defineProperty(shard.copy, "dirtyBytes", { value: 3 * megabyte });
  assert.ok(await isPending(ask("loadRows", { rows })));
});

Deno.test("a new shard is rebuilt once it serves and no feature derives its rows", async () => {
  await using it = await TestParticipant.open({ layout });
  const { term, ask } = start(it);
  await assert.rejects(ask("isRebuilt"), { code: "unavailable" });
  term.setRestore({ phase: "open", resharding: undefined });
  assert.equal(await ask("isRebuilt"), true);
  term.add({ isRebuilding: true });
  assert.equal(await ask("isRebuilt"), false);
});
