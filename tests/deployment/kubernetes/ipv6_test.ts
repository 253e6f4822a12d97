// The printed manifest on a real cluster whose pods and Services have only IPv6 addresses.
import assert from "node:assert/strict";
import { containerTest } from "../../harness/containers/programs.ts";
import { runSteps, type Steps } from "../containers/steps.ts";
import { type Shop, startShop } from "./shop.ts";

const flags = "--workers 1 --ipv6 --metrics";

const steps: Steps<Shop> = {
  async "pods become ready, and serve only metrics on that port"({ apply, cluster, client }) {
    await apply(1, `${flags} --sclerotia 4`);
    for (const { name, ip, object } of await cluster.untilReady("shop", 5)) {
      assert.match(ip, /:/);
      const port = Number(object.metadata.annotations["prometheus.io/port"]);
      const { body } = await client.get(ip, port, "/metrics");
      assert.match(body, new RegExp(`^mycnet_node_info{node_id="${name}"`, "m"));
      assert.equal((await client.get(ip, port, "/api/v1/cluster")).status, 404);
    }
  },

  async "the sclerotia scale down with no failed call"({ apply, cluster, client }) {
    await client.withoutFailure(async () => {
      await apply(1, flags);
      await cluster.untilReady("shop", 4);
    });
  },
};

containerTest("a project runs on Kubernetes with IPv6", async (t) => {
  await using shop = await startShop("IPv6");
  await runSteps(t, steps, shop, () => shop.cluster.report());
});
