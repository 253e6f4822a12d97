/** `mycnet remove` on real processes that gossip: what it says, what it does, and what a kill changes of it. */
import assert from "node:assert/strict";
import { clusterTest } from "../../harness/leaks.ts";
import { mycnetAt } from "../../harness/cluster_cli.ts";
import { ask, logged, served, TestCluster } from "../../harness/cluster.ts";
import { allSee } from "../../harness/gossip.ts";
import { waitFor } from "../../harness/wait.ts";

clusterTest(
  "remove says what it will do, does it when told to, and a kill undoes nothing",
  async () => {
    const ids = ["a", "b", "c"];
    await using cluster = await TestCluster.create(ids.map((id) => ({ id, type: "sclerotia" })));
    const plugins = { swim: { bindAddress: "127.0.0.1:0" } };
    for (const [at, id] of ids.entries()) await cluster.declare(id, ids.slice(0, at), { plugins });
    await using a = await cluster.start("a");
    await using b = await cluster.start("b");
    await using c = await cluster.start("c");
    await allSee([a, b, c], ids, "alive");
    await served(a, "greeter");
    const mycnet = (...args: string[]) => mycnetAt(cluster, "a", ...args);
    assert.match(await mycnet("remove", "bb", "--yes"), /^1 .*unknown node "bb", did you/);
    assert.match(await mycnet("remove", "b"), /^2 "b" \(sclerotia\) will be banned[^]*add --yes/);

    assert.match(await mycnet("remove", "b", "--yes"), /^0 2 nodes have banned "b"/);
    assert.match(await mycnet("remove"), /^0 REMOVED +TIMES[^]*\nb +1/);
    await logged(c, "Closing the link to a removed node.", { node: "b" });
    await allSee([a, c], ["b"], "dead");

    await c.child.kill();
    await b.child.kill();
    await using again = await cluster.start("c");
    await using back = await cluster.start("b");
    await logged(back, "Link refused.", { address: again.addresses[0]! });
    await logged(back, "Link refused.", { address: a.addresses[0]! });
  },
);

clusterTest("a removed seed that still gossips under the old key degrades nobody", async () => {
  const ids = ["a", "b"];
  await using cluster = await TestCluster.create(ids.map((id) => ({ id, type: "sclerotia" })));
  const plugins = {
    swim: { reconnectInterval: "1s" },
    raft: false,
    peers: { backoff: { cap: "500ms" } },
  };
  for (const id of ids) await cluster.declare(id, ["b"], { plugins });
  await using b = await cluster.start("b");
  await using a = await cluster.start("a");
  await allSee([a, b], ids, "alive");
  assert.match(await mycnetAt(cluster, "a", "remove", "b", "--yes"), /^0 /);
  await allSee([a], ["b"], "dead");
  const read = async (path: string) => await (await ask(a, `/api/v1/network/${path}`)).json();
  const dials = async () => (await read("stats")).metrics.communication.connection_errors;
  // These dials take several of gossip's attempts to rejoin.
  const enough = await dials() + 10;
  await waitFor(`${enough} failed dials`, dials, (count) => count >= enough);
  assert.deepEqual((await read("health")).reasons, []);
});
