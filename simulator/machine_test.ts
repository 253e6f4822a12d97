import assert from "node:assert/strict";
import { databases, store } from "../core/contracts/store.ts";
import type { Node } from "../mod.ts";
import { type SimNode, simulate, simulatedNode, type Simulation } from "../simulation.ts";

const options = { seed: 1, stopNodes: false };
const sqliteFull = /database or disk is full/;
const databaseOf = (node: SimNode<Node>, name = "test.db") =>
  node.value.get(databases).open(name).database;

function startAt(sim: Simulation, name: string, machine: string, offset: number) {
  const node = { bindAddress: `0.0.0.0:${7000 + offset}` };
  const swim = { insecure: true, bindAddress: `0.0.0.0:${7946 + offset}` };
  const plugins = { file: {}, swim, static: { seeds: ["box:7000", "box:7001"] } };
  return sim.node(name, simulatedNode({ node, plugins }), { machine });
}

Deno.test("a wiped node has no files, databases or roles, and its neighbour keeps its own", async () => {
  await simulate(options, async (sim) => {
    const claims: boolean[] = [];
    const a = await sim.node("a", (host, context) => {
      claims.push(context.claims("founder"));
      return simulatedNode({ plugins: { file: {} } })(host, context);
    });
    const b = await startAt(sim, "b", "a", 1);
    for (const node of [a, b]) {
      await node.value.get(store).write("note", Uint8Array.of(1));
      databaseOf(node).exec("CREATE TABLE notes (text)");
    }
    await sim.restart("a");
    sim.wipe("a");
    await a.start();
    assert.deepEqual([a, b].map((it) => it.disk.peek("note")), [undefined, Uint8Array.of(1)]);
    assert.deepEqual([a, b].map((it) => it.value.get(databases).exists("test.db")), [false, true]);
    assert.deepEqual(claims, [true, true, false]);
  });
});

Deno.test("no database of a machine grows while its disk is full", async () => {
  await simulate(options, async (sim) => {
    const a = await startAt(sim, "a", "box", 0);
    const b = await startAt(sim, "b", "box", 1);
    const grow = () => databaseOf(b).exec("INSERT INTO notes VALUES (zeroblob(20000))");
    databaseOf(b).exec("CREATE TABLE notes (text)");
    grow();
    a.disk.full = true;
    assert.throws(grow, sqliteFull);
    assert.throws(() => databaseOf(a, "new.db").exec("CREATE TABLE notes (text)"), sqliteFull);
    assert.equal(databaseOf(b).prepare("SELECT 1 FROM notes").all().length, 1);
    a.disk.full = false;
    grow();
  });
});

Deno.test("nodes on one machine share its ports, clock, network and power, but crash alone", async () => {
  await simulate(options, async (sim) => {
    const a = await startAt(sim, "a", "box", 0);
    const b = await startAt(sim, "b", "box", 1);
    const c = await startAt(sim, "c", "other", 0);
    const reachedBy = ({ value }: SimNode<Node>) =>
      value.members().filter(({ links }) => links.some((it) => it.health === "healthy"))
        .map((it) => it.id).sort();
    await assert.rejects(startAt(sim, "d", "box", 1), /already in use/);
    assert.equal(a.clock, b.clock);
    await sim.run(3000);

    a.crash();
    await sim.run(10);
    assert.deepEqual(reachedBy(c), ["b"]);
    assert.deepEqual([...sim.network.machine("box").sockets.keys()], [7947]);
    await a.start();

    sim.partition(["a"], ["c"]);
    await sim.run(20_000);
    assert.deepEqual(reachedBy(b), ["a"]);

    a.crash({ connections: "silent" });
    assert.deepEqual([a.state, b.state, c.state], ["crashed", "crashed", "running"]);
  });
});
