// Coordination under what operators and programs do every day: new code, backups, bursts.
// Where another system has stumbled over the same, its report is named.
import assert from "node:assert/strict";
import { z } from "zod";
import { type AdminRoutes, adminRoutes } from "../../../core/contracts/admin.ts";
import { coordination } from "../../../core/contracts/coordination.ts";
import { store } from "../../../core/contracts/store.ts";
import { cronRecords } from "../../../plugins/shared/coordination/cron_records.ts";
import type { Node } from "../../../mod.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";

const once = { seeds: 1, maxVirtualMs: 600_000 };

const declared = (name: string) => ({
  plugins: {
    static: { seeds: ["a:7000", "b:7000", "c:7000"] },
    file: {},
    raft: { bootstrap: name === "a" },
  },
});

/** Three that decide. */
async function three(sim: Simulation): Promise<SimNode<Node>[]> {
  const nodes: SimNode<Node>[] = [];
  for (const name of "abc") nodes.push(await sim.node(name, simulatedNode(declared(name))));
  const engine = nodes[0].value.get(coordination);
  while ((await engine.status({ timeout: "60s" })).spare < 1) await sim.run(500);
  return nodes;
}

const numbers = (node: SimNode<Node>) => node.value.store("numbers", z.int());

/** Follows `x`. */
function watched(node: SimNode<Node>) {
  const seen: unknown[] = [];
  (async () => {
    for await (const { value } of numbers(node).watch("x")) seen.push(value);
  })().then(() => seen.push("ended"), (error) => seen.push(error));
  return seen;
}

/** Takes a backup, or restores the one that is given. */
async function state(node: SimNode<Node>, body?: ArrayBuffer): Promise<ArrayBuffer> {
  const path = "/api/v1/coordination/state";
  const request = new Request(`http://node${path}`, body && { method: "POST", body });
  const answer = Promise.withResolvers<Response>();
  await using _asking = node.value.with(adminRoutes as never, (it: AdminRoutes) => {
    if (it.path === path) answer.resolve(it.fetch(request, {} as never));
  });
  return await (await answer.promise).arrayBuffer();
}

extendedScenario("of a burst of updates of one key none fails", once, async (sim) => {
  const nodes = await three(sim);
  const add = (_: unknown, i: number) => numbers(nodes[i % 3]).update("x", (it = 0) => it + 1);
  await Promise.all(Array.from({ length: 150 }, add));
  assert.equal(await numbers(nodes[0]).get("x"), 150);
});

extendedScenario("a member that may lack what was agreed gives no backup", once, async (sim) => {
  const [a, , c] = await three(sim);
  {
    using _cut = sim.partition(["c"], ["a", "b"]);
    await numbers(a).set("x", 1);
    await assert.rejects(state(c), { code: "no_quorum" });
  }
  await numbers(c).set("x", 2, { timeout: "60s" });
  await state(c, await state(c));
  await sim.run(15_000);
  assert.equal(await numbers(a).get("x"), 2);
});

// github.com/hashicorp/consul/issues/3326
scenario("a restore that fails says so, and does not happen later", once, async (sim) => {
  const [a, , c] = await three(sim);
  const backup = await state(a);
  await numbers(a).set("x", 1);
  c.disk.full = true;
  await assert.rejects(state(c, backup));
  c.disk.full = false;
  await sim.run(20_000);
  assert.equal(await numbers(c).get("x"), 1);
});

// github.com/etcd-io/etcd/issues/14303
scenario("after a restore watches tell of it, and no job runs again", once, async (sim) => {
  const [a, b] = await three(sim);
  const ran: number[] = [];
  b.value.cron("mail", "* * * * *", { missed: "once" }, ({ at }) => ran.push(at.getTime()));
  await numbers(a).set("x", 1);
  const seen = watched(b);
  await sim.run(1000);
  const backup = await state(a);
  await numbers(a).set("x", 2);
  await sim.until(() => ran.length > 0, 70_000);
  await sim.run(1000);
  await state(a, backup);
  await sim.until(() => ran.length > 1, 70_000);
  assert.equal(ran[1] - ran[0], 60_000);
  assert.deepEqual(seen, [1, 2, 1]);
});

scenario("after a restore no lock has two holders", { ...once, seeds: 3 }, async (sim) => {
  const [a, b] = await three(sim);
  const backup = await state(a);
  const former = await b.value.lock("x");
  await state(a, backup);
  const engine = a.value.get(coordination);
  while ((await engine.status()).history?.epoch !== 1) await sim.run(100);
  using _cut = sim.partition(["b"], ["a", "c"]); // Nobody tells it.
  await a.value.lock("x", { wait: "60s" });
  assert.equal(former.held, false);
});

scenario("a node that drains hands its office on, and stands for no other", once, async (sim) => {
  const [a, b] = await three(sim);
  const stand = ({ value }: SimNode<Node>, name: string) =>
    value.elect(name, ({ signal }) => new Promise((end) => signal.onabort = end));
  const first = stand(a, "chief");
  await sim.until(() => first.elected, 5000);
  const second = stand(b, "chief");
  await a.value.drain();
  const late = stand(a, "other");
  await sim.run(3000);
  assert.deepEqual([first, second, late].map((it) => it.elected), [false, true, false]);
});

// github.com/kubernetes/kubernetes/issues/63371
scenario("a job whose times are changed makes up for none of the new ones", once, async (sim) => {
  const [a, b] = await three(sim);
  a.value.cron("mail", "0 0 29 2 *", {}, () => {});
  await sim.run(70_000);
  const ran: Date[] = [];
  const { next } = b.value.cron("mail", "* * * * *", { missed: "once" }, ({ at }) => ran.push(at));
  await sim.run(1000);
  assert.equal((await cronRecords(a.value.get(coordination)))[0].pattern, "* * * * *");
  await sim.until(() => ran.length > 0, 70_000);
  assert.deepEqual(ran, [next]);
});

scenario("an idempotent job that a stop cuts short begins again elsewhere", once, async (sim) => {
  const nodes = await three(sim);
  const runs: [SimNode<Node>, number][] = [];
  for (const node of nodes) {
    node.value.cron("mail", "* * * * *", { idempotent: true }, ({ signal, attempt }) => {
      if (runs.push([node, attempt]) > 1) return;
      return new Promise((_, fail) => signal.onabort = () => fail(signal.reason));
    });
  }
  await sim.until(() => runs.length > 0, 70_000);
  await runs[0][0].stop();
  await sim.run(5000);
  assert.deepEqual(runs.map((it) => it[1]), [1, 2]);
});

scenario("a job needs no options, and a node that drains begins none", once, async (sim) => {
  const [a] = await three(sim);
  let runs = 0;
  a.value.cron("tick", "*/2 * * * * *", () => runs++);
  await sim.until(() => runs === 1, 5000);
  await a.value.drain();
  await sim.run(10_000);
  assert.equal(runs, 1);
});

scenario("a job that was missed each second for a while is made up for once", once, async (sim) => {
  const [a] = await three(sim);
  let runs = 0;
  const declare = () => a.value.cron("tick", "* * * * * *", { missed: "once" }, () => runs++);
  {
    await using _first = declare();
    await sim.until(() => runs === 1, 5000);
  }
  await sim.run(20_200);
  declare();
  await sim.run(500);
  assert.equal(runs, 2);
});

// github.com/apache/curator/issues/1193, github.com/python-zk/kazoo/pull/170
scenario("a lock that is let go during a short cut gets to who waits", once, async (sim) => {
  const [a, b] = await three(sim);
  const lock = await a.value.lock("x");
  const next = b.value.lock("x", { wait: "30s" });
  await sim.run(500);
  {
    using _cut = sim.partition(["a"], ["b", "c"]);
    void lock.release();
    await sim.run(3000);
  }
  assert.ok((await next).held);
});

// github.com/hashicorp/consul/issues/1290
scenario("a lock stays held while the other voters die in turn", once, async (sim) => {
  const [a, b, c] = await three(sim);
  const lock = await c.value.lock("x");
  for (const node of [a, b]) {
    node.crash({ connections: "silent" });
    await sim.run(12_000);
    await node.start();
    await sim.run(5000);
  }
  assert.ok(lock.held);
});

// github.com/hashicorp/raft/issues/522
for (const harm of ["lost", "damaged"]) {
  scenario(`members catch up though the leader's stored state is ${harm}`, once, async (sim) => {
    const a = await sim.node("a", simulatedNode(declared("a")));
    await numbers(a).set("x", 1);
    const files = a.value.get(store);
    const file = (await files.list()).find((it) => it.endsWith(".snapshot"))!;
    if (harm === "lost") await files.remove(file);
    else await files.write(file, a.disk.peek(file)!.with(20, 0));
    for (const name of "bc") await sim.node(name, simulatedNode(declared(name)));
    await sim.run(20_000);
    assert.equal((await a.value.get(coordination).status()).spare, 1);
  });
}

scenario("a partition is told when others are silent, not after a pause", once, async (sim) => {
  const [a, b, c] = await three(sim);
  const seen: string[] = [];
  void (async () => {
    for await (const it of a.value.events()) {
      if (it.type === "partition_detected") seen.push(`missing ${it.missing}`);
      if (it.type === "partition_healed") seen.push("healed");
    }
  })();
  for (const ms of [11_000, 90_000]) {
    a.pause(ms);
    await sim.run(ms + 10_000);
  }
  assert.deepEqual(seen.splice(0), []);
  for (const it of [b, c]) it.pause(20_000);
  await sim.run(40_000);
  assert.deepEqual(seen, ["missing b,c", "healed"]);
});
