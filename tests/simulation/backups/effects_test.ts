// No effect repeats or vanishes if a restore leaves some types alone.
import assert from "node:assert/strict";
import { Outbox } from "../../../plugins/data/shards/outbox/outbox.ts";
import { simulatedNode } from "../../../simulation.ts";
import { Cluster } from "../queues/fixture.ts";
import { scenario } from "../harness.ts";
import { workflowOf } from "../workflows/fixture.ts";
import { once } from "./fixture.ts";
import { account, bonus, hostAccounts, mails, payout, Shop } from "./shop.ts";

const flow = workflowOf({}, "flow");
const pay = (run, type = account) => run.transaction("pay", (tx) => tx.session(type, "ada").add(1));
const startWith = (sim, body) =>
  Shop.start(sim, "a", 1, (node) => [hostAccounts(node), node.host(flow, body)]);

scenario("a child that started after the backup does not pay twice", once, async (sim) => {
  const shop = await startWith(sim, async (_, run) => {
    await run.sleep("notice", "20s");
    await run.child("payout", payout, { from: "bank", to: "ada", amount: 1, after: 1 });
  });
  const run = await shop.node.workflow(flow, "r").start(null);
  const file = await shop.backUp();
  await run.result();
  const { warnings } = await shop.restore(file, { types: ["flow", "payout"] });
  await sim.run(60_000);
  assert.equal(await shop.balance("ada"), 1, `${(await run.get()).state}, warnings: [${warnings}]`);
});

scenario(
  "a whole restore does not pay twice into a type that it leaves alone",
  once,
  async (sim) => {
    const shop = await startWith(sim, async (_, run) => {
      await run.sleep("notice", "60s");
      await pay(run, bonus);
    });
    const run = await shop.node.workflow(flow, "r").start(null);
    const file = await shop.backUp();
    await hostAccounts(shop.node, bonus).whenReady();
    await run.result();
    const { warnings } = await shop.restore(file);
    await sim.run(90_000);
    assert.equal(await shop.balance("ada", bonus), 1, `warnings: [${warnings}]`);
  },
);

scenario(
  "a whole restore does not undo twice for a workflow that it leaves alone",
  once,
  async (sim) => {
    const shop = await Shop.start(sim);
    await shop.node.session(account, "ada").add(1000);
    const file = await shop.backUp();
    await shop.node.host(flow, async (_, run) => {
      await run.transaction("pay", (tx) => tx.session(account, "ada").add(1), {
        undo: (_, tx) => tx.session(account, "ada").add(-1),
      });
      await run.signal("go");
    }).whenReady();
    const run = await shop.node.workflow(flow, "r").start(null);
    await sim.run(10_000);
    await shop.restore(file);
    await run.cancel();
    await sim.run(10_000);
    assert.equal(await shop.balance("ada"), 1000);
  },
);

scenario("a backup remembers that a step's effect was taken back", once, async (sim) => {
  let shop = await Shop.start(sim);
  await shop.node.session(account, "ada").add(1000);
  const file = await shop.backUp();
  const input = { from: "bank", to: "ada", amount: 1, after: 1, confirms: true };
  await shop.node.workflow(payout, "r").start(input);
  await sim.run(10_000);
  await shop.restore(file, { types: ["account"] });
  const later = await shop.backUp();
  shop = await Shop.start(sim, "x");
  await shop.restore(later);
  await shop.node.workflow(payout, "r").cancel();
  await sim.run(10_000);
  assert.equal(await shop.balance("ada"), 1000);
});

scenario("restoring the queues and then the sessions loses no job", once, async (sim) => {
  const shop = await Shop.start(sim);
  await shop.node.queue(mails).add("first", { delay: "1d" });
  // As in records_test.ts: the backup catches a job on its way to the queue.
  const { committed } = Outbox.prototype;
  Outbox.prototype.committed = () => {};
  await shop.node.session(account, "ada").order(7);
  const file = await shop.backUp().finally(() => Outbox.prototype.committed = committed);
  // The cluster is lost, and rebuilt under its name.
  shop.cluster.hosts[0].crash();
  const rebuilt = new Shop(sim);
  const start = simulatedNode({
    node: { type: "sclerotia", cluster: "a" },
    plugins: {
      static: { seeds: ["x:7000"] },
      file: {},
      raft: { bootstrap: true },
      "replication-log": { copies: 1 },
    },
  });
  rebuilt.cluster = new Cluster(sim, "a", {});
  rebuilt.cluster.hosts.push(
    await sim.node("x", async (host, context) => {
      const node = await start(host, context);
      hostAccounts(node);
      node.work(mails, (it) => void rebuilt.sent.push(it));
      return node;
    }),
  );
  await sim.run(8000);
  const steps = [["mycnet.queues"], ["account"]];
  for (const types of steps) await rebuilt.restore(file, { types });
  await sim.run(30_000);
  assert.equal(await rebuilt.balance("ada"), 1);
  assert.deepEqual([...shop.sent, ...rebuilt.sent], [7]);
});

scenario("a further type that is empty holds up no run of a new cluster", once, async (sim) => {
  const old = await Shop.start(sim, "x");
  await old.node.workflow(payout, "r").start({ from: "bank", to: "ada", amount: 1, after: "60s" });
  const file = await old.backUp();
  const shop = await Shop.start(
    sim,
    "a",
    1,
    (node) => [account, bonus].map((it) => hostAccounts(node, it)),
  );
  await shop.restore(file);
  await shop.node.workflow(payout, "r").result();
});
