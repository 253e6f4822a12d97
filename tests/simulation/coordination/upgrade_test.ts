// The switch for new formats. tests/upgrade/finalize_test.ts tests it beside older nodes.
import assert from "node:assert/strict";
import { encode } from "@mycnet/protocols/codec";
import { z } from "zod";
import { type AdminRoutes, adminRoutes } from "../../../core/contracts/admin.ts";
import { coordination } from "../../../core/contracts/coordination.ts";
import { nodeRemoval } from "../../../core/contracts/identity.ts";
import { peers } from "../../../core/contracts/peers.ts";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { defineSession, type Node } from "../../../mod.ts";
import {
  formatRecord,
  oldestFormat,
  upgrade,
} from "../../../plugins/shared/node/cluster_format.ts";
import { currentRelease } from "../../../plugins/shared/node/release.ts";
import { type SimNode, simulatedNode } from "../../../simulation.ts";
import { scenario } from "../harness.ts";
import { cluster, once } from "./fixture.ts";

const statePath = "/api/v1/coordination/state";

/** Without a value, the cluster is like one that an earlier release created. */
function setFormat({ value: node }: SimNode<Node>, value?: Uint8Array): Promise<unknown> {
  return node.get(coordination).commit({ then: [{ ...formatRecord, value }] });
}

const counter = defineSession("counter", {
  version: 1,
  shards: 2,
  state: z.object({ count: z.int() }),
  methods: { add: { input: z.void(), output: z.int() } },
});

function hostCounter({ value: node }: SimNode<Node>): void {
  node.host(counter, { create: () => ({ count: 0 }), add: (_, { state }) => ++state.count });
}

/** Makes the cluster like one that the previous release has finalized. */
function unfinalize(node: SimNode<Node>): Promise<unknown> {
  return setFormat(node, encode({ format: oldestFormat }));
}

async function formatAt({ value: node }: SimNode<Node>): Promise<number> {
  return (await node.get(upgrade).status()).format;
}

scenario("a new cluster is finalized, and an upgraded one only on request", once, async (sim) => {
  const [worker, a, b] = await cluster(sim);
  const { status, finalize, require } = a.value.get(upgrade);
  const finalized = { release: currentRelease, format: currentRelease, finalized: true };
  assert.deepEqual(await status(), finalized);

  await unfinalize(a);
  await sim.run(10_000);
  assert.deepEqual(await status(), { ...finalized, format: oldestFormat, finalized: false });
  await assert.rejects(require(currentRelease, "A new feature"), {
    code: "not_finalized",
    message: /^A new feature needs .* `mycnet upgrade finalize`/,
  });
  await assert.rejects(worker.value.get(upgrade).finalize(), { code: "permission_denied" });
  await assert.rejects(unfinalize(worker), { code: "permission_denied" });

  const twice = await Promise.all([finalize(), b.value.get(upgrade).finalize()]);
  assert.deepEqual([...twice, await finalize()], [finalized, finalized, finalized]);
  await worker.value.get(upgrade).require(currentRelease, "A new feature");
});

scenario("an older format is raised to that of the previous release", once, async (sim) => {
  const [worker, ...hosts] = await cluster(sim);
  hosts.forEach(hostCounter);
  let count = 0;
  for (const record of [undefined, encode({ format: 4 }), encode({ format: oldestFormat - 1 })]) {
    await setFormat(hosts[0], record);
    assert.equal(await worker.value.session(counter, "key").add(), ++count);
    await sim.run(5000);
    assert.equal(await formatAt(worker), oldestFormat);
  }
  await sim.until(() => hosts.every((it) => it.value.health().status === "healthy"));
});

scenario("an unreachable voter and host does not delay that", once, async (sim) => {
  const [worker, a, b, c] = await cluster(sim);
  [a, b, c].forEach(hostCounter);
  const add = () => worker.value.session(counter, "key").add(undefined, { timeout: "30s" });
  assert.equal(await add(), 1);
  await sim.run(5000);
  c.crash();
  await sim.run(10_000);
  await setFormat(a);
  await sim.run(5000);
  assert.equal(await formatAt(b), oldestFormat);
  assert.equal(await add(), 2);
});

scenario("a worker hosts nothing until a full node has raised the format", once, async (sim) => {
  const plugins = { static: { seeds: ["a:7000"] }, file: {}, raft: {} };
  const withoutRaiser = { "file": {}, "raft": { bootstrap: true }, "mycnet.upgrade": false };
  const a = await sim.node("a", simulatedNode({ plugins: withoutRaiser }));
  await setFormat(a);
  const worker = await sim.node("w", simulatedNode({ node: { type: "rhizomorph" }, plugins }));
  hostCounter(worker);
  const reasons = () => worker.value.health().reasons.join();
  await sim.until(() => /raised to \d+ by this node; upgrade a full node/.test(reasons()));
  assert.match(reasons(), /cannot host "counter": the cluster's format has yet to be raised/);

  await sim.node("b", simulatedNode({ plugins }));
  assert.equal(await a.value.session(counter, "key").add(undefined, { timeout: "30s" }), 1);
  await sim.until(() => !/format/.test(reasons()));
});

scenario("finalizing waits for a voter that may come back older", once, async (sim) => {
  const [, a, , c] = await cluster(sim);
  await unfinalize(a);
  c.crash();
  await sim.until(() => a.value.get(peers).link("c") === undefined);
  await assert.rejects(a.value.get(upgrade).finalize(), {
    code: "conflict",
    message: /"c" is a Raft member and cannot be reached/,
  });
  assert.equal((await a.value.get(upgrade).status()).finalized, false);
});

scenario("finalizing waits for an unreachable node with a copy of a shard", once, async (sim) => {
  const [, a] = await cluster(sim, "a");
  await unfinalize(a);
  const plugins = { static: { seeds: ["a:7000"] }, file: {}, raft: {} };
  const worker = await sim.node("w", simulatedNode({ node: { type: "rhizomorph" }, plugins }));
  hostCounter(worker);
  await a.value.session(counter, "key").add();
  worker.crash();
  await sim.until(() => a.value.get(peers).link("w") === undefined);
  await assert.rejects(
    a.value.get(upgrade).finalize(),
    /"w" hosts shards and cannot be reached/,
  );
  // A removed id may be in use again, so only the shard records count.
  await a.value.get(nodeRemoval).remove("w");
  await assert.rejects(a.value.get(upgrade).finalize(), /"w" hosts shards/);
  await a.value.get(replicationLog).acceptLoss("counter");
  assert.equal((await a.value.get(upgrade).finalize()).finalized, true);
});

scenario("shards keep answering across the finalization", once, async (sim) => {
  const [worker, a, ...others] = await cluster(sim);
  await unfinalize(a);
  [a, ...others].forEach(hostCounter);
  const add = () => worker.value.session(counter, "key").add();
  assert.equal(await add(), 1);
  await a.value.get(upgrade).finalize();
  assert.equal(await add(), 2);
  others[0].crash();
  assert.equal(await worker.value.session(counter, "key").add(undefined, { timeout: "30s" }), 3);
});

scenario(
  "a node hosts no shards in a cluster that a later release finalized",
  once,
  async (sim) => {
    const [, a] = await cluster(sim, "a");
    hostCounter(a);
    await setFormat(a, encode({ format: currentRelease + 1 }));
    await sim.until(() =>
      /finalized at release \d+; upgrade/.test(a.value.health().reasons.join())
    );
  },
);

/** Calls an admin route of a node. */
async function request(
  node: Node,
  method: string,
  path: string,
  body?: BodyInit,
): Promise<Response> {
  const found = Promise.withResolvers<AdminRoutes>();
  await using _routes = node.with(adminRoutes as never, (it: AdminRoutes) => {
    if (it.path === statePath) found.resolve(it);
  });
  return await (await found.promise).fetch(
    new Request(`http://node${statePath}${path}`, { method, body }),
  );
}

scenario("a restore undoes no finalization, and refuses a later release's", once, async (sim) => {
  const [, a] = await cluster(sim, "a");
  const backup = async () => await (await request(a.value, "GET", "")).bytes();
  const restore = (bytes: BodyInit) => request(a.value, "POST", "", bytes);
  const isFinalized = async () => (await a.value.get(upgrade).status()).finalized;
  await setFormat(a, encode({ format: currentRelease + 1 }));
  const newer = await backup();
  await unfinalize(a);
  const older = await backup();
  await a.value.get(upgrade).finalize();
  await assert.rejects(restore(newer), { code: "format_too_new" });
  await restore(older);
  assert.equal(await isFinalized(), true);

  const fresh = await sim.node(
    "z",
    simulatedNode({ plugins: { file: {}, raft: { bootstrap: true } } }),
  );
  assert.equal((await fresh.value.get(upgrade).status()).finalized, true);
  await request(fresh.value, "POST", "", older);
  assert.equal((await fresh.value.get(upgrade).status()).finalized, false);
});

scenario(
  "bootstrapping by hand does not finalize, as older nodes may be down",
  once,
  async (sim) => {
    const { value: node } = await sim.node("a", simulatedNode({ plugins: { file: {}, raft: {} } }));
    await sim.run(5000);
    await request(node, "POST", "/bootstrap");
    assert.equal((await node.get(upgrade).status()).format, oldestFormat);
  },
);
