// A history through schema changes, drops, refused writes and repeated keys.
import assert from "node:assert/strict";
import { z } from "zod";
import { backups } from "../../../core/contracts/backups.ts";
import { shards as shardRuntime } from "../../../plugins/data/shards/contract.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { once } from "./fixture.ts";
import { ProgramCluster } from "./program.ts";
import {
  alone,
  Copy,
  entriesOf,
  healthOf,
  hosting,
  note,
  trailOf,
  typeWith,
} from "./history_fixture.ts";

const one = typeWith({ history: "10m", shards: 1 });

scenario("an erasure by index finds a deleted session by a field's default", once, async (sim) => {
  const newer = typeWith({
    history: "10m",
    state: z.object({ n: z.int(), tenant: z.string().default("acme") }),
    indexes: { byTenant: { on: ["tenant"] } },
  });
  const cluster = await ProgramCluster.start(sim, "a", hosting(note));
  for (const key of ["live", "gone"]) await cluster.node("a").session(note, key).set(1);
  await cluster.node("a").session(note, "gone").remove(false);
  await cluster.deploy("a", hosting(newer));
  await sim.run(5000);
  const node = cluster.node("a");
  assert.equal((await entriesOf(node, "gone", newer))[0].before.tenant, "acme");
  await node.sessions(newer).deleteMany({ index: "byTenant", where: { tenant: "acme" } }, {
    eraseHistory: true,
  });
  assert.deepEqual(await trailOf(node, "live", newer), ["operator >"]);
  assert.deepEqual(await trailOf(node, "gone", newer), ["operator >"]);
});

scenario("a dropped history stays gone if it is kept again at once", once, async (sim) => {
  const cluster = await ProgramCluster.start(sim, "abc", hosting(one));
  const node = cluster.node("a");
  await node.sessions(one).importMany(
    Array.from({ length: 5000 }, (_, n) => ({ key: `x${n}`, state: { n } })),
  );
  await node.session(one, "k").set(42);
  const { open } = node.get(shardRuntime);
  const shards = await open("note");
  await shards.askAll("dropHistory", null);
  await node.session(one, "k").remove(true);
  await shards.askAll("keepHistory", { retentionMs: 600_000 });
  await sim.run(35_000);
  assert.deepEqual((await trailOf(node, "k", one)).filter((it) => it.includes("42")), []);
});

scenario(
  "a consumer goes on after a refused write, a restore and a handover",
  once,
  async (sim) => {
    const cluster = await ProgramCluster.start(sim, "abc", hosting(one), "ab");
    const owner = cluster.owners("note")[0];
    const other = owner === "a" ? "b" : "a";
    const node = cluster.node("c");
    await node.session(one, "k").set(1);
    const file = await Array.fromAsync(node.get(backups).take());
    cluster.nodes.get(other).crash();
    await sim.run(15_000);
    await assert.rejects(node.session(one, "k").set(2, { timeout: "2s" }));
    await cluster.start(other, hosting(one));
    await sim.run(5000);
    await node.get(backups).restore(() => file, { overwrite: true });
    new Copy().follow(node, one);
    await sim.run(5000);
    await cluster.deploy(cluster.owners("note")[0], hosting(one));
    await sim.run(90_000);
    assert.doesNotMatch(await healthOf(node), /consumer/);
  },
);

extendedScenario(
  "undo skips a key that changed between two lines of an import",
  once,
  async (sim) => {
    const node = await alone(sim, one);
    const notes = node.sessions(one);
    await node.session(one, "k").set(1);
    async function* lines() {
      let count = 0;
      yield { key: "k", state: { n: 2 } };
      while ((await entriesOf(node, "k", one)).length < 2) {
        for (let n = 0; n < 500; n++) yield { key: `x${count++}`, state: { n } };
      }
      for (let n = 0; n < 20; n++) await node.session(one, "k").set(100 + n);
      yield { key: "k", state: { n: 3 } };
    }
    const { id } = await notes.importMany(lines(), { overwrite: true });
    assert.deepEqual((await notes.undo(id)).skippedKeys, ["k"]);
    assert.equal((await entriesOf(node, "k", one))[0].after.n, 3);
  },
);
