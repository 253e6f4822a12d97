/** A stopping node finishes its open HTTP requests before it drains. */
import assert from "node:assert/strict";
import { z } from "zod";
import { publicGateway } from "../../../core/mod.ts";
import { defineQueue, defineSession } from "../../../mod.ts";
import { createTestCluster } from "../../../testing.ts";
import { waitFor } from "../../harness/wait.ts";

const methods = { add: { input: z.void(), output: z.int() } };
const visits = defineSession("visits", { version: 1, shards: 3, state: z.int(), methods });
const mails = defineQueue("mails", { version: 1, input: z.null(), output: z.null() });
const plugins = {
  "public-gateway": { bindAddress: "127.0.0.1:0", drainTimeout: "25s" },
  services: { drainTimeout: "25s" },
};

const servers = {
  "the gateway's port": (node, handler) => {
    node.get(publicGateway).serve(handler);
    return node.get(publicGateway).address;
  },
  "a program's own server": (node, handler) => {
    const server = Deno.serve({ hostname: "127.0.0.1", port: 0, onListen() {} }, handler);
    node.beforeStop(() => server.shutdown());
    return `http://127.0.0.1:${server.addr.port}`;
  },
};

function isRefused(address) {
  return Deno.connect({ hostname: "127.0.0.1", port: Number(new URL(address).port) })
    .then((it) => it.close(), () => true);
}

for (const [name, serve] of Object.entries(servers)) {
  for (const size of [1, 3]) {
    Deno.test(`a request on ${name} uses its node while all ${size} stop`, async () => {
      await using cluster = await createTestCluster(size, { node: () => ({ plugins }) });
      const handlers = { create: () => 0, add: (_, context) => ++context.state };
      await Promise.all(cluster.nodes.map((it) => it.host(visits, handlers).whenReady()));
      const node = cluster.nodes.at(-1);
      await node.work(mails, () => null).whenReady();
      const arrived = Promise.withResolvers();
      const address = serve(node, async () => {
        arrived.resolve();
        await waitFor("the port to close", () => isRefused(address));
        await node.queue(mails).add(null);
        await node.transaction((tx) => tx.session(visits, "home").add());
        return Response.json([node.ready, await node.session(visits, "home").add()]);
      });
      const answer = fetch(address).then((it) => it.text());
      await arrived.promise;
      await Promise.all(cluster.nodes.map((it) => it.stop()));
      assert.equal(await answer, "[false,2]");
    });
  }
}
