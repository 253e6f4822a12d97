// Workflows with backups and access control.
import assert from "node:assert/strict";
import { backups } from "../../../plugin.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { assertHeals } from "../liveness.ts";
import { Cluster, flow, once, workflowOf } from "./fixture.ts";
import { Shop } from "./shop.ts";

const child = workflowOf({}, "child");
const denied = { code: "permission_denied" };

for (const paused of [false, true]) {
  const name = `runs in flight end in another cluster after a ${paused ? "paused " : ""}restore`;
  extendedScenario(name, { ...once, stopNodes: false }, async (sim) => {
    const shop = new Shop(sim);
    const old = await Cluster.start(sim, "abc", (node) => shop.host(node));
    for (let at = 0; at < 30; at++) {
      const order = {
        id: `order-${at}`,
        ending: ["completed", "continued", "failed"][at % 3],
        version: 1,
      };
      shop.orders.push(order);
      const run = await old.node.workflow(flow, order.id).start(order.ending);
      for (const count of [1, 2]) await run.signal("count", count);
      await sim.run(sim.random.below(100));
    }
    const file = await Array.fromAsync(old.node.get(backups).take());
    await sim.run(500); // These effects are repeated, with the same keys.
    for (const host of old.hosts) host.crash();

    const { node, hosts } = await Cluster.start(sim, "xyz", (node) => shop.host(node));
    const { restore, unpause } = node.get(backups);
    const effects = shop.effects.size;
    await restore(() => file, { paused });
    assert.ok((await node.workflows(flow).status()).versions[1] > 10);
    if (paused) {
      shop.order(node, "completed");
      shop.order(node, "cancelled");
      await sim.restart("y");
      await sim.run(70_000);
      assert.equal(shop.effects.size, effects);
      await unpause();
    }
    for (const order of shop.orders) {
      order.outcome = await node.workflow(flow, order.id).result({ timeout: "2m" }).catch((it) =>
        it.message
      );
    }
    await shop.check(node);
    await assert.rejects(restore(() => file, { types: ["flow"] }), { code: "already_exists" });
    await assertHeals(sim, hosts);
  });
}

scenario("a client uses runs, but only a host repairs them", once, async (sim) => {
  const policy = {
    allow: [{ nodes: ["admin"], serve: ["flow"] }, { nodes: ["reports"], read: ["sessions"] }],
  };
  const program = (node) => node.host(flow, (_, run) => run.signal("go"));
  const cluster = await Cluster.start(sim, "a", program, { policy });
  const { value: client } = await cluster.add("client", undefined, "hyphae");
  const run = await client.workflow(flow, "r").start(null);
  await run.signal("count", 1);
  await assert.rejects(run.cancel({ force: true }), denied);
  assert.equal(await run.cancel(), true);
  await assert.rejects(run.result(), { code: "cancelled" });
  await assert.rejects(run.retry(), denied);
  await assert.rejects(run.skip(), denied);
  await assert.rejects(client.workflows(flow).list("cancelled").next(), denied);
  assert.equal((await run.get()).state, "cancelled");

  const { value: admin } = await cluster.add("admin", undefined, "hyphae");
  const { value: reports } = await cluster.add("reports");
  assert.equal((await reports.workflows(flow).list("cancelled").next()).value.id, "r");
  const { retry, skip, cancel } = admin.workflow(flow, "r");
  assert.deepEqual([await retry(), await skip(), await cancel({ force: true })], [
    true,
    false,
    true,
  ]);
});

for (const where of ["allow", "callers"]) {
  scenario(
    `\`${where}\` admits only the listed callers, parents and children`,
    once,
    async (sim) => {
      const allow = [{ nodes: ["a", "w", "friend"] }];
      const options = where === "allow" ? { allow } : {};
      const plugins = where === "allow"
        ? {}
        : { policy: { callers: { flow: allow, child: allow } } };
      const body = async (_, run) =>
        await run.transaction("t", () => 1) + await run.child("c", child, 2);
      const cluster = await Cluster.start(
        sim,
        "a",
        (node) => node.host(flow, body, options),
        plugins,
      );
      await cluster.add("w", (node) => node.host(child, (it) => it, options));
      const { value: friend } = await cluster.add("friend", undefined, "hyphae");
      assert.equal(await (await friend.workflow(flow, "r").start(null)).result(), 3);

      const parent = workflowOf({}, "parent");
      const { value: other } = await cluster.add("other", (node) => node.host(parent, body));
      const { start, get, result, cancel, retry, skip, signal } = other.workflow(flow, "r");
      for (const call of [start, get, result, cancel, retry, skip, () => signal("go", 1)]) {
        await assert.rejects(call(), denied);
      }
      await assert.rejects(other.workflows(flow).status(), denied);
      await other.workflow(parent, "r").start(null);
      await sim.until(() => /waits for "child"/.test(other.health().reasons.join()));
    },
  );
}
