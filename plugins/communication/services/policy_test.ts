// Who may serve: what a node offers counts where the policy of whoever would call lets it serve.
import assert from "node:assert/strict";
import { FakeNetwork, serve, service, signed, view } from "../../../tests/doubles/services.ts";

/** A full node that serves, one that calls, and a client that serves, in a row. */
function network(trust = signed) {
  const network = new FakeNetwork();
  const [a, b] = ["a", "b"].map((id) => network.add(id, { trust }));
  const client = network.add("client", { type: "hyphae", trust });
  network.link("a", "b");
  network.link("a", "client");
  return { network, a, b, client };
}

for (const [how, trust] of [["by certificate", signed], ["by fiat", undefined]] as const) {
  Deno.test(`what a hyphae serves is called by nobody, whoever passed its record on (${how})`, async () => {
    const { network: net, a, b, client } = network(trust);
    await using _ = net;
    serve(a, "bank");
    serve(client, "bank", 9);
    serve(client, "camera");
    await net.settle();
    for (const node of [a, b]) assert.deepEqual(view(node), { bank: ["a"] });
    assert.equal(a.layer.list()[0].service.version, 1);
    assert.deepEqual(view(client), { bank: ["a", "client"], camera: ["client"] });
    assert.ok(b.policy.counts.serve >= 2);
    // Nobody asks for the record again and again because it is not what gossip says.
    assert.equal(b.layer.metrics("communication").directory_records, 3);

    const call = b.layer.client(service("camera")).get({ key: "" }, { timeout: 10 });
    const failed = assert.rejects(call, { message: /client denied by policy: plugins\.policy/ });
    let over = false;
    failed.finally(() => over = true);
    await net.clock.until(() => over);
    await failed;
  });
}

Deno.test("a hyphae that serves says that others will not call it", async () => {
  const { network: net, a, client } = network();
  await using _ = net;
  serve(a, "bank");
  assert.equal(a.layer.health().status, "healthy");
  const serving = serve(client, "bank");
  const { status, reason } = client.layer.health();
  assert.equal(status, "degraded");
  assert.match(
    reason!,
    /other nodes will not call "bank" on this node: .*hyphae.*plugins\.policy\.allow/,
  );
  await serving[Symbol.asyncDispose]();
  assert.equal(client.layer.health().status, "healthy");
});

Deno.test("a policy that changes lets a service in, and takes it out again, at once", async () => {
  const { network: net, b, client } = network();
  await using _ = net;
  serve(client, "camera");
  await net.settle();
  assert.deepEqual(view(b), {});
  b.policy.change([{ nodes: ["client"], serve: ["camera"] }]);
  assert.deepEqual(view(b), { camera: ["client"] });
  b.policy.change([]);
  assert.deepEqual(view(b), {});
});

Deno.test("a service is called by whom it names, and the configuration has the last word", async () => {
  const { network: net, a, b, client } = network();
  await using _ = net;
  let calls = 0;
  const definition = service("bank");
  a.layer.serve(definition, { get: () => ++calls }, { allow: [{ nodes: ["b"] }] });
  await net.settle();
  const call = async (node: typeof a) => {
    let over = false;
    const result = node.layer.client(definition).get({ key: "" }, { timeout: 1000 })
      .then(() => "done", (error) => error.code).finally(() => over = true);
    await net.clock.until(() => over);
    return await result;
  };
  assert.deepEqual([await call(b), await call(client)], ["done", "permission_denied"]);
  assert.equal(await call(a), "done", "a node may call what it serves itself");
  assert.equal(a.policy.counts.call, 1);
  assert.equal(calls, 2, "no handler hears of who is refused");
  a.policy.change([], { bank: [{ types: ["hyphae"] }] });
  assert.deepEqual([await call(b), await call(client)], ["permission_denied", "done"]);
  a.policy.change([]);
  assert.deepEqual([await call(b), await call(client)], ["done", "permission_denied"]);
});
