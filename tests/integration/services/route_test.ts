/** `mycnet route` on real processes: what it changes holds for calls that come by HTTP as well. */
import assert from "node:assert/strict";
import { clusterTest } from "../../harness/leaks.ts";
import { mycnetAt } from "../../harness/cluster_cli.ts";
import { ask, TestCluster } from "../../harness/cluster.ts";

clusterTest(
  "the gateway obeys what route says, and a mistake in that changes nothing",
  async () => {
    await using cluster = await TestCluster.create(
      ["a", "b"].map((id) => ({ id, type: "sclerotia" })),
    );
    // So that a busy machine makes nobody look ill.
    const peers = { healthCheck: { timeout: "20s", maxLatency: "20s" } };
    await cluster.declare("a", [], { plugins: { peers, "mycnet.learned": {} } });
    await cluster.declare("b", ["a"], { plugins: { peers } });
    await using a = await cluster.start("a");
    await using _b = await cluster.start("b");
    const route = (...args: string[]) => mycnetAt(cluster, "a", "route", "greeter", ...args);
    /** The ids of those who answer six calls. */
    const answering = async (more: Record<string, string> = {}) => {
      const headers = { "content-type": "application/json", ...more };
      let ids = "";
      for (let call = 0; call < 6; call++) {
        const answer = await ask(a, "/services/greeter/who", {
          method: "POST",
          headers,
          body: "{}",
        });
        ids += (await answer.json())[0];
      }
      return ids;
    };
    assert.equal(await answering({ "mycnet-node": "b", "mycnet-timeout": "30s" }), "bbbbbb");

    assert.match(await route("--balancer", "round_robin"), /^0 /);
    assert.match(await answering(), /^(ababab|bababa)$/);
    assert.match(await route("--weight", "a=0"), /^0 /);
    assert.match(await route("--weight", "b=-1"), /^[12] .*weight/);
    assert.match(await route("--balancer", "best"), /^[12] .*round_robin/);
    assert.equal(await answering(), "bbbbbb");
    assert.match(await route("--explain"), /its weight is 0/);

    assert.match(await route("--balancer", "mycnet.learned"), /^0 /);
    await answering();
    const predictions = await route("--explain", "--method", "who", "--input", "{}");
    assert.match(predictions, /PREDICTED MS/);
  },
);
