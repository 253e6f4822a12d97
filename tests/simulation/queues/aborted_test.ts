// A handler that returns after its signal has aborted may have done only a part of its work.
import assert from "node:assert/strict";
import type { JobContext } from "../../../mod.ts";
import { sleep, test } from "./fixture.ts";

const untilAborted = (_input: unknown, { signal }: JobContext) =>
  sleep(60_000, signal).catch(() => "partial");

test("a job that returns early in a stop is handed back", { attempts: 1 }, async (it) => {
  const { sim, cluster, definition, queue } = it;
  const worker = await cluster.add("w", (node) => node.work(definition, untilAborted));
  const { id } = await queue.add(1);
  await sim.run(2000);
  await worker.stop();
  it.work(() => "whole");
  assert.equal(await queue.result(id), "whole");
});

test("a job that returns early at its timeout is tried again", { timeout: "1s" }, async (it) => {
  it.work((input, job) => job.attempt === 1 ? untilAborted(input, job) : "whole");
  const { id } = await it.queue.add(1);
  assert.equal(await it.queue.result(id), "whole");
});

test(
  "a job that never reads its signal completes after the abort",
  { timeout: "1s" },
  async (it) => {
    it.work((_input, { attempt }) => sleep(1500).then(() => attempt));
    const { id } = await it.queue.add(1);
    assert.equal(await it.queue.result(id), 1);
  },
);
