/** Nodes whose clocks move by days, for the tests of long absences. */
import { z } from "zod";
import { simulatedNode } from "../../../simulation.ts";

export const once = { seeds: 1, runs: 1, maxVirtualMs: 7_200_000 } as const;
export const dayMs = 86_400_000;
export const flagsOf = ({ value }) => value.store("flags", z.int(), { tier: "latent" });
export const keysOf = async (node) => (await flagsOf(node).list()).map((it) => it.key).sort();

export function start(sim, id, type = "rhizomorph", more = {}) {
  // With that skew, a step of a day does not count as a faulty clock.
  const plugins = { file: {}, static: { seeds: ["hub:7000"] }, spores: { maxSkew: "2d" }, ...more };
  return sim.node(id, simulatedNode({ node: { type }, plugins }));
}

/** By default, lets more days pass than a tombstone lasts. */
export async function passDays(sim, nodes, days = 9) {
  for (let day = 0; day < days; day++) {
    for (const it of nodes) it.clock.step(dayMs);
    await sim.run(25_000);
  }
}
