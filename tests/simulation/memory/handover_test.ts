// Regions move off a node that stops, drains or leaves, and their callers notice nothing.
import assert from "node:assert/strict";
import { z } from "zod";
import { holders } from "../../../core/contracts/holders.ts";
import { capability, definePlugin } from "../../../plugin.ts";
import { sampledPairs } from "../../harness/seeds.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { bytes, Site } from "./site.ts";

const once = { seeds: 1, runs: 1, transport: { authentication: "fiat" } } as const;

const operations = ["stop", "drain", "leave"] as const;
const holders = [["primary", "x"], ["backup", "y"], ["two holders", "xy"]];
for (const [operation, [who, names]] of sampledPairs(operations, holders)) {
  scenario(`a ${operation} of a region's ${who} fails no call`, once, async (sim) => {
    const site = await Site.start(sim, "xyzw");
    await using _load = await site.sellTickets();
    const since = sim.now;
    await Promise.all([...names].map(site[operation]));
    assert.ok(sim.now - since < 4000, `it took ${sim.now - since} ms`);
    assert.match(await site.holders(), new RegExp(`^[^${names}]{2}$`));
  });
}

for (const operation of ["stop", "leave"] as const) {
  scenario(`a ${operation} fails no call if the region's signal is ignored`, once, async (sim) => {
    const site = await Site.start(sim, "xyz");
    await using _load = await site.sellTickets(false);
    await site[operation]("x");
    if (operation === "stop") await sim.run(1000); // The region stays open until the very end.
    assert.equal(await site.holders(), "yz");
  });
}

scenario("a standby takes over while the drain still moves other data", once, async (sim) => {
  const slow = definePlugin({
    name: "slow",
    summary: "Takes long to drain.",
    provides: capability("slow"),
    needs: {},
    config: z.strictObject({}),
    setup: ({ contribute, host }) =>
      void contribute(holders, {
        holdings: () => [],
        handOver: ({ operation }) => host.sleep(operation === "drain" ? 10_000 : 0),
      }),
  });
  const site = await Site.start(sim, "xyz", { slow });
  await using _load = await site.sellTickets();
  await site.drain("x");
});

scenario("a reload of all nodes keeps the region open and its standbys", once, async (sim) => {
  const site = await Site.start(sim, "xyz");
  await using _load = await site.sellTickets();
  await Promise.all([..."xyz"].map(async (name) => {
    const { pending } = await site.nodes[name].value.reconfigure({
      plugins: { replication: false },
    });
    assert.match(pending[0].reason, /holds replicated memory/);
  }));
  await site.stop("x");
  await site.drain("y");
});

scenario("a region moves to no drained node, unless a program opens it", once, async (sim) => {
  const site = await Site.start(sim, "xyz");
  await (await site.write())[Symbol.asyncDispose]();
  await site.drain("x");
  await site.drain("y");
  assert.equal(await site.holders(), "zy");
  await site.assertIntact("x");
  await sim.run(2000);
  sim.crash("x");
  sim.crash("y");
  await site.assertIntact("z");
});

scenario("a stopping backup stays until a slow copy has replaced it", once, async (sim) => {
  const site = await Site.start(sim, "xyz");
  const region = await site.write();
  site.slowCopy(12);
  const stopped = site.stop("y");
  await sim.run(8000);
  assert.equal((await site.operator.report("x")).owes, 'to copy "orders" to "z"');
  assert.equal((await region.commit()).backup, "y");
  await stopped;
  assert.equal(region.backup, "z");
  assert.equal((await site.operator.report("x")).owes, undefined);
});

for (const requireBackup of [false, undefined]) {
  const commits = requireBackup === false ? "go on if they require none" : "wait";
  scenario(`after the stop of the only possible backup, commits ${commits}`, once, async (sim) => {
    const site = await Site.start(sim, "xy");
    const region = await site.write({ requireBackup });
    await site.stop("y");
    const committed = region.commit();
    await sim.run(5000);
    assert.match((await site.operator.report("x")).owes!, /only copy/);
    await sim.restart("y");
    assert.equal((await committed).backup, requireBackup === false ? undefined : "y");
  });
}

scenario("a region's holders cannot be spared while the third node is dead", once, async (sim) => {
  const site = await Site.start(sim, "xz", { replication: { tracking: "comparison" } });
  await site.nodes.x.value.memory("orders", { bytes, requireBackup: true });
  const owed = () => [..."ax"].map((it) => site.nodes[it].value.health().waitingFor);
  sim.crash("z");
  await sim.run(60_000);
  for (const it of owed()) assert.equal(it, 'to get a spare node for region "orders"');
  await sim.restart("z");
  await sim.until(() => owed().every((it) => it === undefined), 30_000);
});

extendedScenario("a leave waits for a slow copy, and shows its progress", once, async (sim) => {
  const site = await Site.start(sim, "xyz");
  await (await site.write({ bytes: 8 * bytes }))[Symbol.asyncDispose]();
  site.slowCopy(15);
  const left = site.leave("x");
  await sim.run(100_000);
  const { leaveProgress } = await site.operator.report("x");
  assert.match(leaveProgress!, /^handing over region "orders" \([6-9]\d% copied to "z"\)$/);
  assert.equal(await site.holders(), "yx");
  await left;
  assert.equal(await site.holders(), "yz");
});

scenario("a node whose leave is cancelled takes copies again", once, async (sim) => {
  const site = await Site.start(sim, "xyz");
  await site.write();
  site.slowCopy(15);
  await site.operator.leave("y", false);
  await site.operator.cancelLeave("y");
  await sim.run(20_000);
  await site.leave("z");
  assert.equal(await site.holders(), "xy");
});

for (const name of "xy") {
  scenario(`a leave of ${name} is refused if no node has room for its copy`, once, async (sim) => {
    const site = await Site.start(sim, "xy");
    const region = await site.write();
    await site.operator.leave(name, false);
    await sim.run(30_000);
    const { leaveRefusal } = await site.operator.report(name);
    assert.match(leaveRefusal!, /"orders" has no node to move to.*only 0 available.*Start another/);
    assert.equal((await region.commit()).backup, "y");
  });
}

scenario("a leave is refused at once if the cluster has too few nodes", once, async (sim) => {
  const site = await Site.start(sim, "x");
  await site.write();
  await assert.rejects(site.leave("x"), /"orders" has no node to move to/);
});

for (const apartMs of [0, 3, 20]) {
  scenario(`all nodes stop promptly, ${apartMs} ms apart`, once, async (sim) => {
    const site = await Site.start(sim, "xyz");
    await site.write();
    const since = sim.now;
    await Promise.all([..."ayxz"].map(async (name, at) => {
      await sim.run(at * apartMs);
      await site.stop(name);
    }));
    assert.ok(sim.now - since < 3000, `it took ${sim.now - since} ms`);
  });
}
