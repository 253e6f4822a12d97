// `mycnet leave` with real processes, starting from a Raft leader of the previous release.
import assert from "node:assert/strict";
import { TestCluster } from "../harness/cluster.ts";
import { mycnetAt } from "../harness/cluster_cli.ts";
import { previousRelease } from "./releases.ts";
import { Runtime } from "./runtimes.ts";

const ids = ["a", "b", "c"];

Deno.test("nodes leave a group whose leader runs the previous release", async () => {
  await using release = await Runtime.of(previousRelease);
  await using cluster = await TestCluster.create(ids.map((id) => ({ id, type: "sclerotia" })));
  for (const id of ids) await cluster.declare(id, ids, { plugins: { greeter: undefined } });
  await using a = release.start("voter.ts", [cluster.configPath("a")]);
  await using b = await cluster.start("b");
  await using c = await cluster.start("c");
  const awaitVoters = async (count: number) => {
    await a.type(`${count}`);
    return await a.event<{ leader: string }>(`${count} voters`);
  };
  assert.equal((await awaitVoters(3)).leader, "a");

  for (const [asked, node, remaining] of [["b", c, 2], ["b", b, 1]] as const) {
    assert.match(await mycnetAt(cluster, asked, "leave", node.id), /^0 /);
    assert((await node.child.ended()).success);
    await awaitVoters(remaining);
  }
});
