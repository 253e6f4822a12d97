// Regions under what operators do to a cluster, and under what has gone wrong in other systems.
import { encode } from "@mycnet/protocols/codec";
import assert from "node:assert/strict";
import { type AdminRoutes, adminRoutes } from "../../../core/contracts/admin.ts";
import { coordination } from "../../../core/contracts/coordination.ts";
import { nodeRemoval } from "../../../core/contracts/identity.ts";
import { memoryExchange, type RegionOptions, replication } from "../../../core/contracts/memory.ts";
import { messenger } from "../../../core/contracts/messenger.ts";
import { peers } from "../../../core/contracts/peers.ts";
import { MycnetError } from "../../../core/kernel/errors.ts";
import type { Node } from "../../../mod.ts";
import { guestsTable } from "../../../plugins/shared/coordination/guests_table.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";
import { restartPlugins } from "../../harness/reload.ts";

const bytes = 64 * 4096;
const once = { seeds: 1, transport: { authentication: "fiat" } } as const;

/** `a` decides, and the others may hold regions. */
async function site(sim: Simulation, holders = "xyz", more = {}) {
  const names = ["a", ...holders];
  const nodes: Record<string, SimNode<Node>> = {};
  for (const name of names) {
    const plugins = {
      static: { seeds: names.map((it) => `${it}:7000`) },
      file: {},
      policy: { allow: [{ types: ["rhizomorph"], hold: ["*"] }] },
      raft: { bootstrap: name === "a" },
      ...(name !== "a" && {
        "replication": { tracking: "comparison" },
        "memory-exchange": { maxConnectionsPerNode: 1, compression: "never" },
      }),
      ...more,
    };
    const type = name === "a" ? "sclerotia" : "rhizomorph";
    nodes[name] = await sim.node(name, simulatedNode({ node: { type }, plugins }));
  }
  await sim.run(3000);
  return nodes;
}

const open = ({ value }: SimNode<Node>, options?: Partial<RegionOptions>) =>
  value.memory("orders", { bytes, backup: "y", requireBackup: false, ...options });

async function written(node: SimNode<Node>, value: number) {
  const region = await open(node);
  region.bytes.fill(value);
  await region.commit();
  return region;
}

async function holds(node: SimNode<Node>, value: number) {
  await using region = await open(node);
  assert.deepEqual([...new Set(region.bytes)], [value]);
}

function state(node: SimNode<Node>, below = "", init: RequestInit = {}) {
  return request(node, "/api/v1/coordination/state", below, init);
}

async function request({ value }: SimNode<Node>, path: string, below: string, init: RequestInit) {
  let routes: AdminRoutes;
  await using _found = value.with(adminRoutes as never, (it: AdminRoutes) => {
    if (it.path === path) routes = it;
  });
  return await routes!.fetch(new Request(`http://a${path}${below}`, init), undefined as never);
}

/** Makes a backup of all that is agreed. @returns what restores it. */
async function saved(node: SimNode<Node>) {
  const body = await (await state(node)).bytes();
  return () => state(node, "", { method: "POST", body });
}

const reload = ({ value }: SimNode<Node>) => restartPlugins(value);

// Compare https://github.com/superfly/litefs/issues/331
scenario("a region outlives a restore from before it was made", once, async (sim) => {
  const { a, x, z } = await site(sim);
  const restore = await saved(a);
  const region = await written(x, 1);
  await restore();
  await sim.run(3000);
  region.bytes.fill(2);
  await region.commit();
  x.crash();
  await holds(z, 2);
});

scenario("nobody makes a region anew that a restore has forgotten", once, async (sim) => {
  const { a, x, z } = await site(sim);
  const restore = await saved(a);
  await written(x, 1);
  sim.partition(["x"], ["a"]);
  await restore();
  const refused = assert.rejects(open(z), { code: "lock_held" });
  await Promise.race([refused, sim.run(2000)]);
  sim.heal();
  await refused;
});

scenario("a region outlives a restore from before its takeover", once, async (sim) => {
  const { a, x, y, z } = await site(sim);
  await written(x, 1);
  const restore = await saved(a);
  await sim.restart("x");
  const { epoch, commit } = await written(y, 2);
  await restore();
  await sim.run(3000);
  await commit();
  y.crash();
  await holds(z, 2);
  assert.ok((await open(z)).epoch > epoch);
});

scenario("a backup that a restore has forgotten is named again", once, async (sim) => {
  const { a, x, y, z } = await site(sim);
  const region = await written(x, 1);
  const restore = await saved(a);
  y.crash();
  await sim.until(() => region.backup === "z", 60_000);
  await restore();
  await sim.run(3000);
  x.crash();
  await holds(z, 1);
});

for (const when of ["before", "after"]) {
  /** `x` has written 1, with `y` as its backup. */
  const begin = async (sim: Simulation) => {
    const { a, x, y, z } = await site(sim);
    const early = await saved(a);
    const region = await written(x, 1);
    return { a, x, y, z, region, restore: when === "before" ? early : await saved(a) };
  };
  const restored = `a restore from ${when} a region was made`;

  for (const apart of ["a", "ax"]) {
    scenario(`${restored} revives no primary (heir apart from ${apart})`, once, async (sim) => {
      const { x, y, z, region, restore } = await begin(sim);
      x.pause(20_000);
      const heir = await written(y, 2);
      sim.partition(["y", "z"], [...apart]);
      await restore();
      await sim.run(20_000);
      const refused = assert.rejects(region.commit(), { code: "lease_lost" });
      await Promise.race([refused, sim.run(40_000)]);
      heir.bytes.fill(3);
      await heir.commit();
      sim.heal();
      await refused;
      await heir[Symbol.asyncDispose]();
      await holds(z, 3);
    });
  }

  for (const fate of ["back", "removed"]) {
    scenario(
      `after ${restored} its backup leads once the primary is ${fate}`,
      once,
      async (sim) => {
        const { a, x, y, z, region, restore } = await begin(sim);
        y.crash();
        await sim.until(() => region.backup === "z", 60_000);
        await y.start();
        await sim.run(1000);
        sim.partition(["z"], ["a"]);
        x.crash();
        await restore();
        sim.heal();
        await assert.rejects(open(y, { ifLost: "empty" }), { code: "unavailable" });
        const { reasons } = z.value.health();
        await (fate === "back" ? x.start() : a.value.get(nodeRemoval).remove("x"));
        await holds(y, 1);
        assert.match(reasons.join(), /mycnet remove x/);
        assert.doesNotMatch(z.value.health().reasons.join(), /mycnet remove/);
      },
    );
  }
}

scenario("a restore lets no backup lead that its primary had left behind", once, async (sim) => {
  const { a, x, y } = await site(sim, "xy");
  const region = await written(x, 1);
  const restore = await saved(a);
  y.pause(20_000);
  region.bytes.fill(2);
  await region.commit();
  sim.partition(["x"], ["a", "y"]);
  await restore();
  await sim.run(40_000);
  await region[Symbol.asyncDispose]();
  sim.heal();
  await holds(y, 2);
});

scenario("a region that was removed while its holders slept stays removed", once, async (sim) => {
  const { x, y, z } = await site(sim);
  const region = await written(x, 1);
  for (const it of [x, y]) it.pause(4000);
  await z.value.get(replication).remove("orders");
  await sim.until(() => region.signal.aborted, 60_000);
  await holds(y, 0);
});

for (const holders of ["x", "xy"]) {
  scenario(`a region outlives a reload of all who hold it (${holders})`, once, async (sim) => {
    const nodes = await site(sim, holders);
    for (const value of [1, 2, 3]) {
      await written(nodes.x, value);
      await Promise.all([...holders].map(async (it) => {
        // The second finds it before it is known who goes on.
        for (let time = 0; time < value; time++) await reload(nodes[it]);
      }));
      await holds(nodes.x, value);
    }
  });
}

for (const [first, second] of ["xy", "yx"]) {
  scenario(`a region outlives ${first} and ${second}, who stop in turn`, once, async (sim) => {
    const nodes = await site(sim);
    await written(nodes.x, 1);
    sim.link(second, "a", { delay: { kind: "exponential", minMs: 300, meanMs: 301 } });
    await nodes[first].stop();
    await nodes[second].stop();
    await holds(nodes.z, 1);
  });
}

scenario("a new region is not lost with the answer to its making", once, async (sim) => {
  const { x } = await site(sim, "x");
  const engine = x.value.get(coordination);
  const commit = engine.commit.bind(engine);
  let answers = 0;
  const value: typeof commit = async (...given) => {
    const outcome = await commit(...given);
    if (answers++ === 0) throw new MycnetError("no_quorum", "the answer was lost");
    return outcome;
  };
  Object.defineProperty(engine, "commit", { value });
  await holds(x, 0);
  assert.ok(answers > 0);
});

// https://github.com/redis/redis/issues/1297
scenario("a primary that is back empty before it is missed wipes nothing", once, async (sim) => {
  const { x } = await site(sim, "xy");
  await written(x, 1);
  x.crash({ connections: "silent" });
  await x.start();
  assert.equal((await open(x, { ifLost: "empty" })).bytes[0], 1);
});

// https://github.com/redis/redis/issues/12570
scenario("a former primary does not go on when its heir is dead", once, async (sim) => {
  const { x, y } = await site(sim, "xy");
  const former = await written(x, 1);
  sim.partition(["x"], ["a", "y"]);
  await written(y, 2);
  y.crash();
  x.clock.step(-3_600_000);
  sim.heal();
  await assert.rejects(former.commit(), { code: "lease_lost" });
  await y.start();
  await assert.rejects(open(x), { code: "memory_lost" });
});

// https://github.com/LINBIT/drbd/issues/46
scenario("a backup is filled though commits keep its way busy", once, async (sim) => {
  const { x, y } = await site(sim, "xy");
  y.crash();
  const region = await written(x, 1);
  sim.link("x", "y", { bytesPerSecond: 500_000 });
  await y.start();
  for (let value = 2; region.backup === undefined; value++) {
    assert.ok(value < 200);
    region.bytes.fill(value);
    await Promise.all([region.commit(), sim.run(200)]);
  }
  x.crash();
  await holds(y, region.bytes[0]);
});

scenario("a slow relay holds up no commit while the straight way is free", once, async (sim) => {
  const { x } = await site(sim, "xyz", { relay: {} });
  const region = await written(x, 1);
  await sim.run(1000);
  sim.link("z", "y", { delay: { kind: "exponential", minMs: 900, meanMs: 901 } });
  for (let value = 2; value < 8; value++) {
    await sim.run(11_000);
    const since = sim.now;
    region.bytes.fill(value);
    await region.commit();
    assert.ok(sim.now - since < 400, `a commit took ${sim.now - since} ms`);
  }
});

// https://github.com/libp2p/js-libp2p/issues/2833 and /pull/1758
scenario("dials that fail and peers that vanish use up no relay", once, async (sim) => {
  const { a, x } = await site(sim, "xy", { relay: { maxTunnels: 4 } });
  const dial = (id: string) => x.value.get(peers).dialPrivate(id, `relay://${id}@a`, 5000);
  for (let time = 0; time < 6; time++) {
    await assert.rejects(dial("nobody"), /no direct link/);
    await dial("y");
    x.crash({ connections: "silent" });
    await x.start();
    await sim.run(1000);
  }
  assert.equal(a.value.metrics().communication.relay_tunnels, 0);
});

scenario("one peer cannot take all the tunnels from a relay to a node", once, async (sim) => {
  const { x, z } = await site(sim, "xyz", { relay: { maxTunnels: 4 } });
  const dial = ({ value }: SimNode<Node>) => value.get(peers).dialPrivate("y", "relay://y@a", 5000);
  await assert.rejects(async () => {
    while (true) await dial(x);
  }, /relay\.maxTunnels/);
  await dial(z);
});

scenario("pages that came while no exchange ran are not acknowledged", once, async (sim) => {
  const { a, x } = await site(sim, "x", { "memory-exchange": { maxConnectionsPerNode: 1 } });
  const memory = new Uint8Array(4096);
  const [first, second] = await Promise.all(["1", "2"].map((id) => {
    a.value.get(memoryExchange).accept("x", id, { bytes: memory, applied() {}, lost() {} });
    return x.value.get(memoryExchange).connect("a", id, new AbortController().signal);
  }));
  await sim.run(20);
  await a.value.reconfigure({ plugins: { "memory-exchange": false } }, { force: true });
  const dropped = assert.rejects(first.checkpoint(1, memory, [0]));
  await sim.run(10);
  await a.value.reconfigure({ plugins: { "memory-exchange": {} } });
  await Promise.all([dropped, assert.rejects(second.checkpoint(1, memory, [0]))]);
});

scenario(
  "a primary that answers nonsense is listed as one that does not answer",
  once,
  async (sim) => {
    const { x, z } = await site(sim);
    await using _region = await written(x, 1);
    const status = async () => (await z.value.get(replication).list())[0].status;
    assert.equal((await status())?.channel?.node, "y");
    const asking = z.value.get(messenger);
    const request = asking.request.bind(asking);
    asking.request = (to, name, ...rest) =>
      name === "memory.control"
        ? Promise.resolve(encode({ channel: 7 }))
        : request(to, name, ...rest);
    assert.equal(await status(), undefined);
  },
);

scenario("a rhizomorph has only the regions that the policy gives it", once, async (sim) => {
  const { a, x } = await site(sim, "x", { replication: { tracking: "comparison" }, policy: {} });
  const denied = { code: "permission_denied" };
  const region = await written(a, 1);
  assert.equal(region.backup, undefined);
  assert.match(a.value.health().reasons.join(), /"x" is a rhizomorph, which may not hold "orders"/);
  const allow = (...hold: string[]) =>
    a.value.reconfigure({ plugins: { policy: { allow: [{ nodes: ["x"], hold }] } } });
  await assert.rejects(x.value.memory("own", { bytes }), denied);
  await allow("own");
  await (await x.value.memory("own", { bytes, requireBackup: true })).commit();
  await x.value.get(replication).remove("own");
  await assert.rejects(open(x), denied);
  await assert.rejects(x.value.get(replication).remove("orders"), denied);
  const recordGuest = (key: string) =>
    x.value.get(coordination).commit({ then: [{ table: guestsTable, key, value: encode(1) }] });
  await recordGuest("own");
  await assert.rejects(recordGuest("orders"), denied);
  const take = encode({ do: "take", name: "orders" });
  await assert.rejects(x.value.get(messenger).request("a", "memory.control", take), denied);
  await allow("orders");
  await sim.until(() => region.backup === "x", 60_000);
  await allow();
  await sim.until(() => region.backup === undefined, 60_000);
});

scenario("no rhizomorph is a backup that the full nodes would not let lead", once, async (sim) => {
  const { a, x } = await site(sim);
  const allow = [{ nodes: ["x", "z"], hold: ["*"] }];
  await a.value.reconfigure({ plugins: { policy: { allow } } });
  assert.equal((await written(x, 1)).backup, "z");
});

for (const left of "ab") {
  scenario(`a region outlives a recovery on the last of three (${left})`, once, async (sim) => {
    const nodes: Record<string, SimNode<Node>> = {};
    for (const name of "abc") {
      const plugins = {
        static: { seeds: ["a:7000", "b:7000", "c:7000"] },
        file: {},
        raft: { bootstrap: name === "a" },
        replication: { tracking: "comparison" },
      };
      nodes[name] = await sim.node(name, simulatedNode({ plugins }));
    }
    while ((await nodes.a.value.get(coordination).status()).spare < 1) await sim.run(500);
    {
      await using region = await open(nodes.a, { backup: "b" });
      region.bytes.fill(1);
      await region.commit();
    }
    await sim.run(500);
    const lost = [..."abc"].filter((it) => it !== left);
    for (const it of lost) nodes[it].crash();
    await sim.run(20_000);
    await state(nodes[left], "/recover", { method: "POST" });
    for (const it of lost) await nodes[left].value.get(nodeRemoval).remove(it);
    await holds(nodes[left], 1);
    await written(nodes[left], 2);
  });
}

scenario("a region is removed only once no node hosts it, or by force", once, async (sim) => {
  const { x, y } = await site(sim, "xy");
  const remove = async (force?: boolean) => {
    const body = JSON.stringify({ name: "orders", force });
    const init = { method: "POST", body, headers: { "content-type": "application/json" } };
    return await request(y, "/api/v1/memory", "/remove", init).then((it) => it.json(), String);
  };
  let terms = 0;
  const hosted = x.value.hostRegion("orders", { bytes }, () => void terms++);
  await sim.until(() => terms === 1, 10_000);
  y.value.hostRegion("orders", { bytes, version: "other", module: Uint8Array.of(1) }, () => {});
  await sim.run(3000);
  assert.match(await remove(), /still hosted by x;/);
  assert.equal(terms, 1);
  await hosted[Symbol.asyncDispose]();
  assert.deepEqual(await remove(), {});
  await sim.run(10_000);
  assert.match(await remove(), /still hosted by y;/);
  assert.deepEqual(await remove(true), {});
});
