// A timer that outlives its node keeps the process from exiting.
import assert from "node:assert/strict";
import { simulatedNode } from "../../../simulation.ts";
import { scenario } from "../harness.ts";
import { workflowOf } from "../workflows/fixture.ts";
import { once, queueOf } from "./fixture.ts";

const jobs = queueOf();
const flow = workflowOf({ shards: 1 });

const longPolls = {
  "an idle worker": (node) => node.work(jobs, () => {}),
  async "a wait for a run"(node) {
    node.host(flow, (_, run) => run.sleep("rest", "10s"));
    await node.workflow(flow, "r").start(0);
    await node.workflow(flow, "r").result();
  },
};

for (const [name, longPoll] of Object.entries(longPolls)) {
  scenario(`${name} leaves no timer behind a stopped node`, once, async (sim) => {
    const timers = new Set<{ delayMs: number }>();
    const { value: node } = await sim.node("a", (host, context) => {
      const after = host.after.bind(host);
      host.after = (delayMs, run, slackMs) => {
        const entry = { delayMs };
        timers.add(entry);
        const timer = after(delayMs, () => (timers.delete(entry), run()), slackMs);
        return { [Symbol.dispose]: () => (timers.delete(entry), timer[Symbol.dispose]()) };
      };
      const plugins = { static: { seeds: ["a:7000"] }, raft: true };
      return simulatedNode({ plugins })(host, context);
    });
    await sim.run(15_000);
    await longPoll(node);
    await sim.run(5000);
    await node.stop();
    await sim.run(1000);
    assert.deepEqual([...timers], []);
  });
}
