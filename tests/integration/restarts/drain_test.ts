// A node that drains takes no new work and finishes what it has, whatever that needs.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineService, type Node } from "../../../mod.ts";
import { createTestCluster } from "../../../testing.ts";
import { clusterTest } from "../../harness/leaks.ts";

const work = defineService("work", {
  version: 1,
  methods: {
    /** Not to be repeated. */
    do: { input: z.int(), output: z.string() },
    count: { input: z.int(), stream: z.int() },
  },
});
const part = defineService("part", {
  version: 1,
  methods: { do: { input: z.int(), output: z.string() } },
});

const nothing = new Uint8Array(0);

/** Serves; what is called `held` waits for the test. */
function serve(node: Node) {
  const began = Promise.withResolvers<void>();
  const letGo = Promise.withResolvers<void>();
  node.serve(work, {
    async do(it) {
      if (it === 0) {
        began.resolve();
        await letGo.promise;
      }
      return node.id;
    },
    count: (to) => Array.from({ length: to }, (_, at) => at),
  });
  return { began: began.promise, letGo: letGo.resolve };
}

clusterTest("a drained node has finished its work, gets none, and runs on", async () => {
  await using cluster = await createTestCluster(3);
  const [caller, leaving, staying] = cluster.nodes;
  const held = serve(leaving);
  serve(staying);
  leaving.handle("custom.ask", (it) => it);
  const client = caller.client(work);
  const underWay = client.do(0, { node: leaving.id });
  await held.began;

  const drained = leaving.drain();
  assert.deepEqual([leaving.ready, leaving.draining], [false, true]);
  assert.equal(leaving.drain(), drained);
  // Whoever has not heard yet is served all the same.
  while (await client.do(1) === leaving.id);
  held.letGo();
  assert.equal(await underWay, leaving.id);
  await drained;
  for (let at = 1; at <= 20; at++) assert.equal(await client.do(at), staying.id);

  // It is told of everything and may ask for anything still.
  assert.equal(await leaving.client(work).do(22), staying.id);
  assert.deepEqual(caller.members().map(({ id }) => id).sort(), [leaving.id, staying.id]);
  await assert.rejects(caller.request(leaving.id, "custom.ask", nothing), {
    code: "unavailable",
  });
});

clusterTest("what a node serves once it drains, nobody is told of", async () => {
  await using cluster = await createTestCluster(2);
  const [caller, leaving] = cluster.nodes;
  await leaving.drain();
  serve(leaving);
  await assert.rejects(caller.client(work).do(1, { timeout: 100 }), { code: "unavailable" });
});

clusterTest(
  "what is under way on a node that stops may need what else is served there",
  async () => {
    await using cluster = await createTestCluster(1);
    const [caller] = cluster.nodes;
    const only = await cluster.add({ node: { id: "only" } });
    const began = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const letGo = Promise.withResolvers<void>();
    only.serve(part, { do: (it) => `part ${it}` });
    only.serve(work, {
      async do(it) {
        began[0].resolve();
        await letGo.promise;
        return await only.client(part).do(it);
      },
      count: () => [],
    });
    const sent = Promise.withResolvers<string>();
    only.handle("custom.job", async () => {
      began[1].resolve();
      await letGo.promise;
      sent.resolve(await only.client(part).do(2));
    });
    const answer = caller.client(work).do(1);
    await caller.send(only.id, "custom.job", nothing);
    await Promise.all(began.map(({ promise }) => promise));
    const removed = cluster.remove(only);
    letGo.resolve();
    assert.equal(await answer, "part 1");
    assert.equal(await sent.promise, "part 2");
    await removed;
  },
);

clusterTest(
  "a balancer in front that has not seen yet that a node drains loses no request",
  async () => {
    const token = "0123456789abcdef-test";
    const plugins = { admin: { listen: false, token }, "http-gateway": {} };
    await using cluster = await createTestCluster(2, { node: () => ({ plugins }) });
    const [leaving, staying] = cluster.nodes;
    serve(leaving);
    serve(staying);
    const ask = (path: string, init?: RequestInit) =>
      leaving.fetchAdmin(new Request(`http://localhost${path}`, init));
    assert.equal((await ask("/readyz")).status, 200);
    await leaving.drain();
    assert.equal((await ask("/readyz")).status, 503);
    const headers = { authorization: `Bearer ${token}`, "content-type": "application/json" };
    const answer = await ask("/services/work/do", { method: "POST", body: "1", headers });
    assert.equal(await answer.json(), staying.id);
  },
);
