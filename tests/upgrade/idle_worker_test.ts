// Release 10 sends no outcomes in a long poll, and its hosts hold such a poll for seconds.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineQueue } from "../../mod.ts";
import { simulate, simulatedNode } from "../../simulation.ts";
import { Runtime } from "./runtimes.ts";

const jobs = defineQueue("jobs", { version: 1, input: z.int(), output: z.int() });
const plugins = { static: { seeds: ["host:7000"] }, raft: true };

for (const oldRole of ["host", "worker"]) {
  Deno.test(`lone jobs run at once and only once with a ${oldRole} of release 10`, async () => {
    await using release = await Runtime.of(10);
    const old = await import(`file://${release.path}simulation.ts`);
    const nodeOf = (role: string) => role === oldRole ? old.simulatedNode : simulatedNode;
    await simulate({ seed: 1, runs: 1 }, async (sim) => {
      await sim.node("host", nodeOf("host")({ plugins }));
      const start = nodeOf("worker")({ node: { type: "rhizomorph" }, plugins });
      const { value: node } = await sim.node("worker", start);
      const ran: number[] = [];
      await node.work(jobs, (input: number) => ran.push(input)).whenReady();
      const queue = node.queue(jobs);
      const pausesMs = [0, 100, 1000, 6000, 20_000, 60_000];
      for (const pauseMs of pausesMs) {
        await sim.run(pauseMs);
        const sinceMs = sim.now;
        await queue.result((await queue.add(pauseMs)).id);
        assert.ok(sim.now - sinceMs < 100, `${sim.now - sinceMs} ms after ${pauseMs} ms`);
      }
      assert.deepEqual(ran, pausesMs);
      assert.deepEqual(sim.logs.filter((it) => it.level === "warn" && it.fields.queue), []);
    });
  });
}
