// The learned balancer on whole nodes, and the outcomes that any balancer can observe.
import assert from "node:assert/strict";
import { z } from "zod";
import { CallError, defineService, type Node } from "../../../mod.ts";
import { type Balancer, balancer, definePlugin, services } from "../../../plugin.ts";
import { simulate, simulatedNode, type Simulation } from "../../../simulation.ts";
import { sampled } from "../../harness/seeds.ts";
import { differing, runWorkload, uniform } from "./balancer_workloads.ts";

for (
  const name of sampled([
    "by method, after a swap",
    "by size",
    "equal, 8 clients",
    "equal, all fail 20%",
    "one is fast but stalls",
    "one is fast but fails 20%",
  ])
) {
  const limit = name in differing ? 0.7 : 1.1;
  Deno.test(`the learned p99 is at most ${limit} of adaptive's: ${name}`, async () => {
    const workload = differing[name] ?? uniform[name];
    const adaptive = await runWorkload(workload, "adaptive", 3000);
    const learned = await runWorkload(workload, "mycnet.learned", 3000);
    const both = JSON.stringify({ adaptive, learned });
    assert.ok(learned.p99 <= limit * adaptive.p99, both);
    assert.ok(learned.failed <= adaptive.failed + 0.01, both);
  });
}

const work = defineService("work", {
  version: 1,
  methods: { run: { input: z.string(), output: z.string(), idempotent: true, timeout: "1s" } },
});

/** Starts three servers, and returns a caller. Only `a` depends on the input. */
async function start(sim: Simulation, plugins: Record<string, unknown> = {}): Promise<Node> {
  const seeds = { static: { seeds: ["a:7000"] } };
  for (const id of ["a", "b", "c"]) {
    (await sim.node(id, simulatedNode({ plugins: seeds }))).value.serve(work, {
      run(input) {
        if (id === "a" && input === "refuse") throw new CallError("overloaded", "full");
        const ms = id !== "a" ? 50 : input === "hang" ? 5000 : 10 + input.length / 20;
        return new Promise<string>((resolve) => sim.scheduler.after(ms, () => resolve(id)));
      },
    });
  }
  const { value } = await sim.node("caller", simulatedNode({ plugins: { ...seeds, ...plugins } }));
  await sim.run(2000);
  for (const node of ["a", "b", "c"]) await value.client(work).run("", { node });
  return value;
}

Deno.test("a balancer observes each attempt once, and no dry run", async () => {
  await simulate({ seed: 1 }, async (sim) => {
    const node = await start(sim);
    const seen: string[] = [];
    const balance: Balancer = {
      id: "first",
      select: () => 0,
      observeAttempt: ({ id }, { inputBytes }) => ({ status }) =>
        seen.push(`${id} ${inputBytes} ${status}`),
    };
    const { run } = node.client(work, { balance });
    const outcomes = (call: Promise<string>) => call.catch(() => {}).then(() => seen.splice(0));
    node.get(services).explain("work", { balance, method: "run" });
    assert.deepEqual(await outcomes(run("ok")), ["a 3 answered"]);
    assert.deepEqual(await outcomes(run("ok", { node: "b" })), []);
    assert.deepEqual(await outcomes(run("refuse")), ["a 7 failed", "b 7 answered"]);
    assert.deepEqual(await outcomes(run("hang")), ["a 5 failed"]);
    assert.deepEqual(await outcomes(run("hang", { timeout: 20 })), ["a 5 inconclusive"]);
    assert.deepEqual(await outcomes(run("hang", { hedge: 20 })), [
      "b 5 answered",
      "a 5 inconclusive",
    ]);
  });
});

Deno.test("a faulty observer fails no call", async () => {
  await simulate({ seed: 1 }, async (sim) => {
    const node = await start(sim);
    const throws = () => assert.fail("broken");
    const rejects = () => Promise.reject(new Error("broken"));
    for (const observeAttempt of [throws, rejects, () => throws, () => rejects]) {
      const balance = { id: "faulty", select: () => 0, observeAttempt } as Balancer;
      assert.match(await node.client(work, { balance }).run("ok"), /^[abc]$/);
    }
  });
});

Deno.test("predictions follow the input's size, also through the operation balancer", async () => {
  await simulate({ seed: 1 }, async (sim) => {
    const node = await start(sim, {
      "mycnet.learned": {},
      "operation": { methods: { run: "mycnet.learned" } },
      "services": { balancer: "operation" },
    });
    const large = "x".repeat(4000);
    for (let call = 0; call < 100; call++) await node.client(work).run(call % 2 ? large : "");
    for (const [input, ms] of [["", 10], [large, 210]] as const) {
      const { nodes: [a], chosen } = node.get(services).explain("work", { method: "run", input });
      assert.ok(Math.abs(Math.log(a.predictedMs! / ms)) < 0.4, `${a.predictedMs} for ${ms}`);
      assert.equal(chosen === "a", input === "");
    }
  });
});

Deno.test("a user's balancer named learned runs beside the built-in one", async () => {
  const learned = definePlugin({
    name: "learned",
    summary: "Takes the last candidate.",
    provides: balancer,
    needs: {},
    config: z.strictObject({}),
    setup: ({ id }): Balancer => ({ id, select: (candidates) => candidates.length - 1 }),
  });
  await simulate({ seed: 1 }, async (sim) => {
    const node = await start(sim, {
      learned,
      "mycnet.learned": {},
      services: { balancer: "learned" },
    });
    for (let call = 0; call < 10; call++) assert.equal(await node.client(work).run(""), "c");
  });
});
