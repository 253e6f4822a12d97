import assert from "node:assert/strict";
import { isPending } from "../../../../tests/doubles/pending.ts";
import { FakeShard } from "../../../../tests/doubles/shard.ts";
import { rowOf, workOf } from "./fakes.ts";
import { PendingOutcomes } from "./pending_outcomes.ts";

const work = workOf("first", { rows: [rowOf("a", 1), rowOf("b", 1)] });

Deno.test("a read waits until the outcome of a change to its key is committed", async () => {
  await using shard = await FakeShard.open();
  const outcomes = new PendingOutcomes(shard.term.primary, { now: () => 0 });
  outcomes.add(work);
  assert.equal(outcomes.of("other"), undefined);
  const read = outcomes.of("b");
  shard.stall();
  outcomes.release(work);
  assert.ok(await isPending(read));
  assert.equal(outcomes.isFinishing, true);
  shard.resume();
  await read;
  assert.equal(outcomes.isFinishing, false);
  assert.equal(outcomes.of("b"), undefined);
});

Deno.test("an outcome releases no read that waits for the next transaction", async () => {
  await using shard = await FakeShard.open();
  const outcomes = new PendingOutcomes(shard.term.primary, { now: () => 0 });
  outcomes.add(work);
  outcomes.release(work);
  outcomes.add(workOf("second", { rows: [rowOf("a", 2)] }));
  await shard.host.barrier();
  assert.ok(await isPending(outcomes.of("a")));
});

Deno.test("work that changes no session holds up no read", async () => {
  await using shard = await FakeShard.open();
  const outcomes = new PendingOutcomes(shard.term.primary, { now: () => 0 });
  outcomes.add(workOf("reader"));
  outcomes.release(workOf("reader"));
  assert.equal(outcomes.isFinishing, false);
  assert.equal(await isPending(outcomes.all()), false);
});
