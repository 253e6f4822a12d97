// Callers and hosts of release 10 and of the current code read each other's index pages.
import assert from "node:assert/strict";
import { simulate, simulatedNode } from "../../simulation.ts";
import { item, Items, keyOf, keysOf, patient } from "../simulation/indexes/fixture.ts";
import { Runtime } from "./runtimes.ts";

const count = 1400;
const keysIn = (items) => items.map((it) => it.key);

Deno.test("offsets and live queries work between two releases", async () => {
  await using release = await Runtime.of(10);
  const old = await import(`file://${release.path}simulation.ts`);
  await simulate({ seed: 1, runs: 1 }, async (sim) => {
    // With one copy, each query needs the hosts of both releases.
    const items = new Items(sim, item({ byRank: { on: [], orderBy: "rank" } }, { shards: 6 }), {
      "replication-log": { copies: 1 },
      policy: { allow: [{ types: ["rhizomorph"], read: ["sessions"] }] },
    });
    const queries = [];
    for (const [name, nodeOf] of [["a", old.simulatedNode], ["b", simulatedNode]]) {
      items.simulatedNode = nodeOf;
      items.hosts.push(await items.add(name, "sclerotia"));
      const caller = await items.add(`caller-${name}`, "rhizomorph");
      queries.push(caller.value.sessions(items.definition).index("byRank", {}));
    }
    const ownerOf = (key: string) => items.ownerOf(items.shardOf(key));
    await items.fill(count, (rank) => ({ rank }));
    await sim.until(() => new Set(keysOf(50).map(ownerOf)).size === 2);

    for (const query of queries) {
      for (const offset of [3, 600, 1200, 1398, 1500]) {
        for (const isCounted of [false, true]) {
          const page = await query.page({ ...patient, offset, limit: 5, count: isCounted });
          assert.deepEqual(keysIn(page.items), keysOf(count).slice(offset, offset + 5));
          assert.equal(page.total, isCounted ? count : undefined);
        }
      }
    }

    // Each host in turn gives its shards to the other.
    const watches = queries.map((it) => it.watch({ limit: 1 }));
    for (const pages of watches) assert.deepEqual(keysIn((await pages.next()).value), [keyOf(0)]);
    for (const [at, host] of items.hosts.entries()) {
      const key = keysOf(50).slice(1).findLast((it, place) =>
        ownerOf(it) === host && place % 2 === at
      );
      await host.value.drain();
      await items.set(key, { rank: -1 - at });
      for (const pages of watches) assert.deepEqual(keysIn((await pages.next()).value), [key]);
      await host.stop();
      await host.start();
      await sim.until(() => new Set(keysOf(50).map(ownerOf)).size === 2);
    }
    for (const pages of watches) await pages.return();
  });
});
