// The switch for new formats. tests/upgrade/finalize_test.ts tests it beside older nodes.
import assert from "node:assert/strict";
import { encode } from "@mycnet/protocols/codec";
import { z } from "zod";
import { coordination } from "../../../core/contracts/coordination.ts";
import { peers } from "../../../core/contracts/peers.ts";
import { shardsTable } from "../../../core/contracts/replication_log.ts";
import { defineSession, type Node } from "../../../mod.ts";
import { formatRecord, upgrade } from "../../../plugins/shared/cluster_format.ts";
import { type SimNode, simulatedNode } from "../../../simulation.ts";
import { scenario } from "../harness.ts";
import { cluster, once } from "./fixture.ts";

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

scenario("a new cluster is finalized, and an upgraded one only on request", once, async (sim) => {
  const [worker, a, b] = await cluster(sim);
  const { status, finalize, require } = a.value.get(upgrade);
  const finalized = { release: 4, format: 4, finalized: true };
  assert.deepEqual(await status(), finalized);

  await setFormat(a);
  assert.deepEqual(await status(), { release: 4, format: 3, finalized: false });
  await assert.rejects(require(4, "A repeating timer"), {
    code: "not_finalized",
    message: /^A repeating timer needs .* `mycnet upgrade finalize`/,
  });
  await assert.rejects(worker.value.get(upgrade).finalize(), { code: "permission_denied" });
  await assert.rejects(setFormat(worker, encode({ format: 4 })), { code: "permission_denied" });

  const twice = await Promise.all([finalize(), b.value.get(upgrade).finalize()]);
  assert.deepEqual([...twice, await finalize()], [finalized, finalized, finalized]);
  await worker.value.get(upgrade).require(4, "A repeating timer");
});

scenario("finalizing waits for a voter that may come back older", once, async (sim) => {
  const [, a, , c] = await cluster(sim);
  await setFormat(a);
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
  await setFormat(a);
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
});

scenario("shards keep answering across the finalization", once, async (sim) => {
  const [worker, a, ...others] = await cluster(sim);
  const register = () =>
    a.value.get(coordination).commit({ then: [{ table: shardsTable, key: "other/@old" }] });
  await setFormat(a);
  await register();
  [a, ...others].forEach(hostCounter);
  const add = () => worker.value.session(counter, "key").add();
  assert.equal(await add(), 1);
  await a.value.get(upgrade).finalize();
  assert.equal(await add(), 2);
  // That is how release 3 writes: without comparing the format.
  await assert.rejects(register(), { code: "permission_denied" });
  others[0].crash();
  assert.equal(await worker.value.session(counter, "key").add(undefined, { timeout: "30s" }), 3);
});

scenario(
  "a node hosts no shards in a cluster that a later release finalized",
  once,
  async (sim) => {
    const [, a] = await cluster(sim, "a");
    hostCounter(a);
    await setFormat(a, encode({ format: 5 }));
    await sim.until(() => /finalized at release 5; upgrade/.test(a.value.health().reasons.join()));
  },
);
