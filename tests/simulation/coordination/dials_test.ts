// Nodes that wait for a Raft leader or a voter do not flood dead nodes with connection attempts.
import assert from "node:assert/strict";
import { z } from "zod";
import { simulate } from "../../../simulation.ts";
import { cluster } from "./fixture.ts";

const seconds = 30;
const cases = [
  { who: "a worker without any voter", writer: "user", dead: "abc" },
  { who: "a voter without a quorum", writer: "c", dead: "ab" },
  { who: "a leader without one voter", writer: "a", dead: "c" },
];

for (const { who, writer, dead } of cases) {
  Deno.test(`${who} backs off from dialling dead nodes, and resumes soon`, async () => {
    const { trace } = await simulate({ seed: 1, runs: 1 }, async (sim) => {
      const nodes = await cluster(sim);
      const stopped = nodes.filter(({ name }) => dead.includes(name));
      const numbers = nodes.find(({ name }) => name === writer)!.value.store("numbers", z.int());
      for (const node of stopped) node.crash({ connections: "reset" });
      for (const untilMs = sim.now + seconds * 1000; sim.now < untilMs; await sim.run(100)) {
        await numbers.set("x", 1, { timeout: "1s" }).catch(() => {});
      }
      await Promise.all(stopped.map((it) => it.start()));
      await numbers.set("x", 2, { timeout: "5s" });
    });
    const dials = trace.filter((it) => it.endsWith(` ${writer} emit peers.dial_unanswered`)).length;
    // Each request for a link dials three times.
    assert(dials > 0 && dials < 5 * seconds * dead.length, `${dials} dials`);
  });
}
