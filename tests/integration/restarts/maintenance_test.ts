// Nodes that have others drained and restarted: who may, who must not at the same time, and who cannot.
import assert from "node:assert/strict";
import { decode, encode } from "@mycnet/protocols/codec";
import type { Node } from "../../../mod.ts";
import { maintenance } from "../../../core/contracts/node.ts";
import { messenger } from "../../../core/contracts/messenger.ts";
import { createTestCluster } from "../../../testing.ts";
import { clusterTest } from "../../harness/leaks.ts";

const of = (node: Node) => node.get(maintenance);
const supervised = { node: { supervised: true } };

clusterTest("a node restarts as another one asks, if somebody starts it again", async () => {
  await using cluster = await createTestCluster(2);
  const [asked, alone] = cluster.nodes;
  const other = await cluster.add({ node: { id: "other", supervised: true } });
  await assert.rejects(of(asked).restart(alone.id), {
    code: "unsupervised",
    message: /"node-2" has no supervisor to start it again/,
  });
  await assert.rejects(alone.restart(), { code: "unsupervised" });
  assert.equal(alone.ready, true);

  const { nodes, silent } = await of(asked).nodes();
  assert.deepEqual(silent, []);
  assert.deepEqual(nodes.map((it) => [it.id, it.state, it.supervised]), [
    ["node-1", "ready", false],
    ["node-2", "ready", false],
    ["other", "ready", true],
  ]);
  assert.equal(other.restarting, false);
  await of(asked).restart("other");
  await other.closed;
  assert.equal(other.restarting, true);
});

clusterTest("a node that has drained says so, to whoever had it drain", async () => {
  await using cluster = await createTestCluster(2);
  const [asked, drains] = cluster.nodes;
  await of(asked).drain(drains.id, { timeout: "1s" });
  await drains.drain();
  assert.equal((await of(asked).report(drains.id)).state, "drained");
  assert.equal((await of(drains).report(drains.id)).state, "drained");
});

clusterTest("two rolling restarts at once are refused until one ends or is forgotten", async () => {
  await using cluster = await createTestCluster(3, { node: () => supervised });
  const [a, b, c] = cluster.nodes;
  await of(a).hold("first", 60_000);
  await of(a).hold("first", 60_000);
  const refused = { code: "restart_running" };
  await assert.rejects(of(b).hold("second", 60_000), refused);
  await assert.rejects(of(b).restart(c.id, "second"), refused);
  await assert.rejects(of(b).restart(c.id), refused);
  await of(a).hold("first", 0);
  await of(b).hold("second", 1);
  await new Promise((resolve) => setTimeout(resolve, 5));
  await of(c).hold("third", 60_000);
});

clusterTest("only full nodes have others restart, and what makes no sense is refused", async () => {
  await using cluster = await createTestCluster(2, { node: () => supervised });
  const [node, full] = cluster.nodes;
  const client = await cluster.add({ node: { id: "client", type: "hyphae" } });
  await assert.rejects(of(client).restart(node.id), {
    code: "permission_denied",
    message: /"client" is a hyphae/,
  });
  assert.equal(node.metrics().communication.messages_denied, 1);
  await assert.rejects(of(client).nodes(), { code: "permission_denied" });
  for (const said of [{ do: "explode" }, { do: "hold", turn: "x", ms: 1e12 }, 5, undefined]) {
    const bytes = said === undefined ? new Uint8Array([0xc1]) : encode(said);
    await assert.rejects(full.get(messenger).request(node.id, "node.upkeep", bytes), {
      code: "invalid_argument",
    });
  }
  const answer = await full.get(messenger).request(
    node.id,
    "node.upkeep",
    encode({ do: "report" }),
  );
  assert.equal((decode(answer) as { id: string }).id, node.id);
  assert.equal(node.ready, true);
});
