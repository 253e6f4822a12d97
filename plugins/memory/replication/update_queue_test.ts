import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { UpdateQueue } from "./update_queue.ts";

/** Returns a queue, and the kinds of the updates in each batch that it has run. */
function recordingQueue() {
  const batches: string[][] = [];
  const queue = new UpdateQueue((changes) => {
    batches.push(changes.map((it) => it.kind));
    return Promise.allSettled(changes.map((it) => Promise.try(it.call)));
  });
  return { queue, batches };
}

Deno.test("updates that are requested together run as one batch, each with its outcome", async () => {
  const { queue, batches } = recordingQueue();
  const failing = queue.add("update", () => assert.fail("broken"));
  const succeeding = queue.add("run", () => 2);
  await assert.rejects(failing, /broken/);
  assert.equal(await succeeding, 2);
  assert.equal(await queue.add("discard", () => 3), 3);
  assert.deepEqual(batches, [["update", "run"], ["discard"]]);
});

Deno.test("a flush runs the waiting updates at once, in their callers' contexts", async () => {
  const { queue, batches } = recordingQueue();
  const caller = new AsyncLocalStorage<string>();
  const seen = caller.run("alice", () => queue.add("update", () => caller.getStore()));
  queue.flush();
  assert.equal(batches.length, 1);
  assert.equal(await seen, "alice");
  assert.equal(batches.length, 1);
});
