// Reads go on through a rolling upgrade of a cluster that was never finalized.
import assert from "node:assert/strict";
import * as current from "../../mod.ts";
import { coordination } from "../../plugin.ts";
import { encodeFormat, formatRecord, upgrade } from "../../plugins/shared/node/cluster_format.ts";
import { simulate, simulatedNode } from "../../simulation.ts";
import { ReadLoad, tallyParts } from "../simulation/tables/read_load.ts";
import { previousRelease } from "./releases.ts";
import { Runtime } from "./runtimes.ts";

const hosts = [..."abc"];
const seeds = hosts.map((it) => `${it}:7000`);
const policy = { allow: [{ types: ["rhizomorph"], read: ["sessions"] }] };

for (const readLeases of [true, false]) {
  Deno.test(`no read fails or is stale during an upgrade, with readLeases: ${readLeases}`, async () => {
    await using release = await Runtime.of(previousRelease);
    const older = {
      ...await import(`file://${release.path}mod.ts`),
      ...await import(`file://${release.path}simulation.ts`),
    };
    const newer = { ...current, simulatedNode };
    await simulate({ seed: 1, runs: 1, stopNodes: false }, async (sim) => {
      const code = { a: older, b: older, c: older, old: older, new: newer };
      const tables = {};
      const start = (name: string) =>
        sim.node(name, async (host, context) => {
          const isHost = hosts.includes(name);
          const node = await code[name].simulatedNode({
            node: { type: isHost ? "sclerotia" : "rhizomorph" },
            plugins: {
              "static": { seeds },
              "raft": true,
              policy,
              "replication-log": { readLeases },
            },
          })(host, context);
          const tally = code[name].defineTable("tally", tallyParts);
          if (isHost) node.host(tally);
          tables[name] = node.table(tally);
          return node;
        });
      const nodes = {};
      for (const name of Object.keys(code)) nodes[name] = await start(name);
      await sim.run(10_000);
      const lowered = [{ ...formatRecord, value: encodeFormat(previousRelease - 1) }];
      await nodes.a.value.get(coordination).commit({ then: lowered });
      await sim.run(5000);

      const upgrading = await ReadLoad.start(sim, [tables.old, tables.new]);
      for (const name of hosts) {
        await nodes[name].stop();
        code[name] = newer;
        await nodes[name].start();
        await sim.run(4000);
      }
      await upgrading.finish();
      // A finalize waits for the nodes that run, so this one returns afterwards.
      await nodes.old.stop();

      const finalizing = await ReadLoad.start(sim, [..."abc", "new"].map((it) => tables[it]));
      // This host hears of the new format, and of everything else, later than the others.
      for (const other of "ab") sim.link("c", other, { delay: { kind: "constant", ms: 30 } });
      const { status, finalize } = nodes.a.value.get(upgrade);
      assert.equal((await status()).format, previousRelease);
      assert.equal((await finalize()).finalized, true);
      await sim.run(1000);
      await finalizing.finish();

      await nodes.old.start();
      const finalized = await ReadLoad.start(sim, Object.values(tables));
      await finalized.finish();
    });
  });
}
