// A seed that is short of CPU slows joins down, and does not fail them.
import assert from "node:assert/strict";
import type { Node } from "../../../mod.ts";
import { type SimNode, simulate, simulatedNode, type Simulation } from "../../../simulation.ts";

function start(sim: Simulation, name: string): Promise<SimNode<Node>> {
  return sim.node(
    name,
    simulatedNode({
      node: { type: name === "seed" ? "sclerotia" : "rhizomorph" },
      plugins: {
        static: { seeds: [`${sim.network.machine("seed").ip}:7000`] },
        swim: { insecure: true },
        raft: false,
      },
    }),
  );
}

/** Lets nodes run for only a moment in every `pauseMs`, until a condition holds. */
async function starve(
  sim: Simulation,
  names: readonly string[],
  pauseMs: number,
  isDone: () => boolean,
): Promise<void> {
  const untilMs = sim.now + 180_000;
  while (!isDone()) {
    assert.ok(sim.now < untilMs, "the condition did not hold within three minutes");
    for (const name of names) sim.pause(name, pauseMs);
    await sim.run(pauseMs + 0.01);
  }
}

function liveCount({ value }: SimNode<Node>): number {
  return value.membership!.members().filter(({ state }) => state === "alive" || state === "suspect")
    .length;
}

Deno.test("a node links to a seed that needs longer than connectionTimeout for each step", async () => {
  await simulate({ seed: 1 }, async (sim) => {
    await start(sim, "seed");
    await sim.run(1000);
    sim.pause("seed", 6000);
    const worker = await start(sim, "worker");
    await starve(sim, ["seed"], 6000, () => worker.value.members().some((it) => it.links.length));
  });
});

Deno.test("newcomers whose joins time out at a slow seed soon know all members", async () => {
  await simulate({ seed: 2 }, async (sim) => {
    const nodes: SimNode<Node>[] = [await start(sim, "seed")];
    for (let at = 1; at < 8; at++) nodes.push(await start(sim, `w${at}`));
    await sim.until(() => nodes.every((it) => liveCount(it) === nodes.length));
    await sim.run(10_000);
    const failed: string[] = [];
    // The joins time out, and the seed then reads them all the same.
    sim.pause("seed", 10_200);
    for (const name of ["x", "y", "z"]) nodes.push(await start(sim, name));
    for (const { value } of nodes) {
      value.membership!.onMember(({ type, member }) => {
        if (type === "failed" && member.id !== "seed") failed.push(member.id);
      });
    }
    await sim.until(() => nodes.every((it) => liveCount(it) === nodes.length), 20_000);
    assert.deepEqual(failed, []);
  });
});
