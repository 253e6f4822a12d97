// Balancers of every release weight by `capacity.cpus`, so measured CPUs must not arrive there.
import assert from "node:assert/strict";
import { ask, running, TestCluster } from "../harness/cluster.ts";
import { nodeArguments, startDeno } from "../harness/processes.ts";
import { waitFor } from "../harness/wait.ts";
import { Runtime } from "./runtimes.ts";

Deno.test("release 3 and this one weight only by configured CPUs", async () => {
  const ids = ["old", "measured", "configured"];
  await using release = await Runtime.of(3);
  await using cluster = await TestCluster.create(ids.map((id) => ({ id, type: "sclerotia" })));
  const services = { balancer: "weighted" };
  await cluster.declare("old", ids, { plugins: { services, greeter: undefined } });
  await cluster.declare("measured", ids, { plugins: { services } });
  await cluster.declare("configured", ids, { node: { capacity: { cpus: 1000 } } });
  const args = ["run", "-A", "mod.ts", ...nodeArguments, "--config", cluster.configPath("old")];
  await using old = await running(startDeno(args, { cwd: release.path }), cluster.stateDir);
  await using measured = await cluster.start("measured");
  await using _configured = await cluster.start("configured");
  for (const node of [old, measured]) {
    const call = async (): Promise<string> => {
      const init = {
        method: "POST",
        headers: { "content-type": "application/json" },
        body: "{}",
      };
      const response = await ask(node, "/services/greeter/who", init);
      return await response.text();
    };
    for (const id of ids.slice(1)) {
      await waitFor(`an answer from ${id}`, call, (it) => it.includes(id));
    }
    // A server without configured CPUs counts as the mean of the others, so it gets half the calls.
    let count = 0;
    for (let at = 0; at < 40; at++) if ((await call()).includes("measured")) count++;
    assert.ok(count >= 10, `${node.id} sent it ${count} of 40 calls`);
  }
});
