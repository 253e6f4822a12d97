/** Machines that join while either side is killed: the token is not lost, and nobody joins twice. */
// Runs alone: it uses the default port.
import assert from "node:assert/strict";
import type { Invitation } from "../../../core/contracts/identity.ts";
import { ask, logged, TestCluster } from "../../harness/cluster.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { startMycnet, tempFolder } from "../../harness/processes.ts";

const path = "/api/v1/network/invitations";

clusterTest("whoever is killed while a machine joins, the same command ends it", async () => {
  await using cluster = await TestCluster.create([{ id: "a", type: "sclerotia" }]);
  await cluster.declare("a", []);
  await using a = await cluster.start("a");
  const headers = { "content-type": "application/json" };
  const made = await ask(a, path, { method: "POST", headers, body: '{"type": "rhizomorph"}' });
  const { token } = await made.json();
  await using folder = await tempFolder();
  const join = () => startMycnet(["join", token, "--id", "b", "--json"], { cwd: folder.path });
  {
    await using first = join();
    await logged(a, "Issued a node certificate");
    await first.kill();
  }
  // The node that lets it in dies, and comes back while the machine goes on asking.
  await using second = join();
  await a.child.kill();
  await using again = await cluster.start("a");
  assert.equal((await second.ended()).code, 0, second.stderr.join("\n"));
  assert.equal(JSON.parse(second.stdout.join("\n")).id, "b");
  const { invitations }: { invitations: Invitation[] } = await (await ask(again, path)).json();
  assert.deepEqual(invitations.map((it) => it.joined.map(({ id }) => id)), [["b"]]);
});
