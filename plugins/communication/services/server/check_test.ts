import assert from "node:assert/strict";
import type { ServeOptions } from "../../../../core/contracts/services.ts";
import { cluster, type FakeNode, never, work } from "../../../../tests/doubles/services.ts";

type Check = NonNullable<ServeOptions["check"]>;

/** Serves with a check, and counts the calls. */
function checked({ id, layer }: FakeNode, check?: Check) {
  const served = { calls: 0 };
  const run = () => {
    served.calls++;
    return id;
  };
  const serving = layer.serve(work, {
    safe: run,
    once: run,
    async *items() {},
    load: () => 0,
  }, { check });
  return { served, serving };
}

Deno.test("a service that is not well on a node gets half of its calls there, then none, and its part again in time", async () => {
  const { network, caller, nodes, client } = cluster(3);
  await using _ = network;
  let broken = false;
  const check = () => {
    if (broken) throw new Error("the database does not answer");
  };
  const servers = nodes.map((node, at) => checked(node, at === 0 ? check : undefined).served);
  await network.settle();
  const share = async () => {
    for (const it of servers) it.calls = 0;
    for (let i = 0; i < 300; i++) await client.safe("x");
    return servers.map(({ calls }) => calls);
  };
  await network.clock.advance(1500);
  assert.deepEqual(await share(), [100, 100, 100]);
  broken = true;
  await network.clock.advance(2000);
  assert.deepEqual(await share(), [60, 120, 120]);
  await network.clock.advance(1000);
  assert.deepEqual(await share(), [0, 150, 150]);
  const [sick] = caller.layer.explain("work").nodes;
  assert.deepEqual([sick.standing, sick.health], ["unhealthy", "unhealthy"]);
  assert.equal(sick.why, "the database does not answer");
  assert.equal(
    nodes[0].layer.health().reason,
    '"work" is not healthy: the database does not answer',
  );
  broken = false;
  await network.clock.advance(1000);
  assert.deepEqual(await share(), [60, 120, 120], "it has to prove itself");
  await network.clock.advance(110_000);
  assert.deepEqual(await share(), [100, 100, 100]);
  assert.equal(nodes[0].layer.health().status, "healthy");
});

Deno.test("where a service is not well on any node, all are asked", async () => {
  const { network, nodes, client } = cluster(2);
  await using _ = network;
  let broken = false;
  const fail = () => broken ? Promise.reject("no") : undefined;
  const servers = nodes.map((node) => checked(node, fail).served);
  await network.settle();
  broken = true;
  await network.clock.advance(5000);
  for (let i = 0; i < 10; i++) await client.safe("x");
  assert.deepEqual(servers.map(({ calls }) => calls), [5, 5]);
});

Deno.test("a service gets no call before its check has passed, and its full share at once then", async () => {
  const { network, nodes, client } = cluster(2);
  await using _ = network;
  let connected = false;
  const { served } = checked(nodes[0], () => {
    if (!connected) throw new Error("no database yet");
  });
  const early = [client.once("x"), nodes[0].layer.client(work).once("x")];
  await network.clock.advance(3500);
  assert.equal(served.calls, 0, "not even as the only server");
  assert.equal(nodes[0].layer.health().reason, '"work" is not ready: no database yet');
  connected = true;
  await network.clock.advance(1000);
  assert.deepEqual(await Promise.all(early), ["s1", "s1"]);
  assert.equal(nodes[0].layer.health().status, "healthy");
  checked(nodes[1], () => {});
  await network.settle();
  served.calls = 0;
  for (let i = 0; i < 10; i++) await client.safe("x");
  assert.equal(served.calls, 5);
});

Deno.test("a check that never ends is asked once, told that its time is up, and counts as failed", async () => {
  const { network, nodes: [node] } = cluster(1);
  await using _ = network;
  const signals: AbortSignal[] = [];
  const { serving } = checked(node, ({ signal }) => {
    signals.push(signal);
    return never;
  });
  await network.clock.advance(1600);
  assert.equal(signals[0].reason.message, "its health check timed out after 500 ms");
  await network.clock.advance(10_000);
  assert.equal(signals.length, 1);
  assert.match(node.layer.health().reason!, /its previous health check is still running/);
  let left = false;
  void serving[Symbol.asyncDispose]().then(() => left = true);
  await network.clock.until(() => left, 10_000);
  assert.equal(node.layer.health().status, "healthy");
});

Deno.test("a service that has left is asked no more, and a check under way hears of it", async () => {
  const { network, nodes: [node] } = cluster(1);
  await using _ = network;
  let asked = 0;
  let heard: unknown;
  const { serving } = checked(node, ({ signal }) => {
    asked++;
    return new Promise((_, reject) =>
      signal.addEventListener("abort", () => reject(heard = signal.reason))
    );
  });
  await network.clock.advance(100);
  let left = false;
  void serving[Symbol.asyncDispose]().then(() => left = true);
  await network.clock.until(() => left, 10_000);
  await network.clock.advance(5000);
  assert.equal(asked, 1);
  assert.match(String(heard), /no longer served/);
});
