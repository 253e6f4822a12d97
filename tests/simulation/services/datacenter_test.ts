// Two datacenters with two servers each, and a caller that loses one of the two without a word.
import assert from "node:assert/strict";
import { simulatedNode } from "../../../simulation.ts";
import { scenario, work, World } from "../harness.ts";

const servers = { ams: ["ams1", "ams2"], lon: ["lon1", "lon2"] };
const seeds = Object.values(servers).flat().map((it) => `${it}:7000`);
const nodeIn = (datacenter: string) =>
  simulatedNode({ node: { datacenter }, plugins: { static: { seeds } } });

for (const [lost, left] of [["ams", "lon"], ["lon", "ams"]] as const) {
  scenario(
    `no call from ams fails when the servers of ${lost} are cut off, and all stay near afterwards`,
    { seeds: 3 },
    async (sim) => {
      const world = new World(sim);
      const { book } = world;
      for (const [datacenter, names] of Object.entries(servers)) {
        for (const name of names) {
          const server = await sim.node(name, nodeIn(datacenter));
          const run = ({ id }: { id: number }) => (book.executed(id, name), name);
          server.value.serve(work, { again: run, once: run, async *count() {} });
          world.servers.push(server);
        }
      }
      world.callers.push(await sim.node("caller", nodeIn("ams")));
      await world.whole();
      const atWorkAfter = async (ms: number) => {
        await sim.run(ms);
        book.byServer.clear();
        await sim.run(5000);
        return [...book.byServer.keys()].sort();
      };
      world.load("again", { width: 4, timeoutMs: 5000, pauseMs: 400 });
      assert.deepEqual(await atWorkAfter(1000), servers.ams);
      {
        using _cut = sim.partition(servers[lost], [...servers[left], "caller"]);
        assert.deepEqual(await atWorkAfter(40_000), servers[left]);
      }
      assert.deepEqual(await atWorkAfter(60_000), servers.ams);
      await world.rest();
      book.assertAllAnswered();
    },
  );
}
