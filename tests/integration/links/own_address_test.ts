/**
 * Three machines that know nothing of each other's names, each with a bridge for containers at the
 * address that all of them have: as where somebody follows the README node by node.
 */
import assert from "node:assert/strict";
import { Namespaces, namespacesMissing } from "../../harness/namespaces.ts";
import { Child, rootPath, taskPermissions } from "../../harness/processes.ts";
import { logged, type RunningProcess, TestCluster } from "../../harness/cluster.ts";
import { startInside } from "../../harness/namespaced.ts";

const missing = namespacesMissing();
if (missing !== undefined) {
  console.error(`The test of machines without common names cannot run here: ${missing}`);
}
const ignore = missing !== undefined && Deno.env.get("MYCNET_REQUIRE_SERVERS") !== "1";

/** Runs a command in a namespace until it has worked, and gives what it printed. */
async function inside(network: Namespaces, id: string, ...command: string[]): Promise<string> {
  await using child = new Child(...network.inside(id, command));
  assert.equal((await child.ended()).code, 0, child.stderr.join("\n"));
  return child.stdout.join("\n");
}

Deno.test({
  name: "the third machine reaches the second, though both were only told of the first",
  ignore,
  async fn() {
    const ids = ["a", "b", "c"];
    await using undo = new AsyncDisposableStack();
    const network = undo.use(await Namespaces.create(ids));
    const cluster = undo.use(
      await TestCluster.create(ids.map((id) => ({ id, type: "sclerotia" as const }))),
    );
    const nodes: RunningProcess[] = [];
    for (const id of ids) {
      await inside(network, id, "ip", "link", "add", "docker0", "type", "bridge");
      await inside(network, id, "ip", "addr", "add", "172.17.0.1/16", "dev", "docker0");
      await inside(network, id, "ip", "link", "set", "docker0", "up");
      const node = await startInside(network, cluster, id, {
        node: { bindAddress: "0.0.0.0:7000" },
        plugins: {
          swim: {},
          static: { seeds: id === "a" ? [] : [`${network.address("a")}:7000`] },
        },
      });
      nodes.push(undo.use(node));
      assert.deepEqual(node.addresses, [`tls://${network.address(id)}:7000`]);
    }
    await logged(nodes[2], "Member joined.", { node: "b" });
    const call = ["run", "--quiet", ...taskPermissions("demo"), `${rootPath}mod.ts`, "call"];
    const words = ["greeter/hello", "name=Ada", "--target", "b", "--timeout", "20s"];
    const where = ["--admin", nodes[2].admin, "--token", nodes[2].token];
    const called = await inside(network, "c", Deno.execPath(), ...call, ...words, ...where);
    assert.match(called, /Hello, Ada, from b/);
  },
});
