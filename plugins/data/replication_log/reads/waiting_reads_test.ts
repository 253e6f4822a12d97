/** When a waiting read is confirmed, refused or given up as late. */
import assert from "node:assert/strict";
import { fakeHost } from "../../../../tests/doubles/kernel.ts";
import { WaitingReads } from "./waiting_reads.ts";

/** Returns waiting reads of a state that has applied 10 entries. */
function waitingReads() {
  const host = fakeHost();
  /** By round. */
  const outcomes = [];
  const reads = new WaitingReads({
    host,
    outcomeOf: ({ round }) => outcomes[round] ?? "waiting",
    appliedOf: () => 10,
  });
  const results = [];
  const add = (round: number, sequence = 10) => {
    const promise = reads.add({ shard: 3, version: 1, round, sequence }, host.now());
    promise.then((it) => results.push(`round ${round}: ${it} at ${host.now()}`));
    return promise;
  };
  return { host, reads, outcomes, results, add };
}

Deno.test("each read resolves once, with its own outcome, and equal ones share a promise", async () => {
  const { host, reads, outcomes, results, add } = waitingReads();
  assert.equal(add(0), add(0));
  add(1);
  outcomes[0] = "current";
  reads.settle(2);
  reads.settle(3);
  await host.advance(1);
  assert.deepEqual(results.splice(0), ["round 0: true at 0", "round 0: true at 0"]);
  outcomes[0] = "waiting";
  outcomes[1] = "refused";
  reads.settleAll();
  await host.advance(25);
  assert.deepEqual([results, reads.has(3), host.pendingTimers], [
    ["round 1: false at 1"],
    false,
    0,
  ]);
});

Deno.test("a read gives up after 25 ms without its entry, or a second without its round", async () => {
  const { host, results, add } = waitingReads();
  add(1, 11);
  add(2);
  await host.advance(2000);
  assert.deepEqual(results, ["round 1: false at 25", "round 2: false at 1000"]);
});

Deno.test("a stop sends all waiting reads to the primary, and leaves no timer", async () => {
  const { host, reads, results, add } = waitingReads();
  add(1);
  reads[Symbol.dispose]();
  await host.barrier();
  assert.deepEqual([results, reads.has(3), host.pendingTimers], [
    ["round 1: false at 0"],
    false,
    0,
  ]);
});
