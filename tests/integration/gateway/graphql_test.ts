import { getIntrospectionQuery } from "graphql";
import { serverAudits } from "graphql-http";
import assert from "node:assert/strict";
import { readEvents } from "../../../cli/server_events.ts";
import { bearer, lab, seen, serveOrders, token } from "../admin/fixture.ts";

async function open(size: number, limits: object = {}) {
  const it = await lab(size, {}, { plugins: { graphql: { ...limits } } });
  const [first] = it.cluster.nodes;
  const query = async (query: string, as = token) =>
    (await it.ask("POST /graphql", bearer(as), { query })).body;
  async function* subscribe(query: string, as = token) {
    const { body } = await it.send(
      "POST /graphql",
      { ...bearer(as), accept: "text/event-stream" },
      { query },
    );
    for await (const { name, data } of readEvents(body!)) {
      if (name === "next") yield JSON.parse(data);
    }
  }
  return Object.assign(it, { first, query, subscribe });
}

const next = async <T>(items: AsyncIterator<T>): Promise<T> => (await items.next()).value;

Deno.test("the endpoint passes every audit of GraphQL over HTTP", async () => {
  await using it = await open(1);
  const fetchFn = async (url: string, init: RequestInit = {}) => {
    const response = await fetch(url, { ...init, headers: { ...init.headers, ...bearer(token) } });
    return new Response(await response.bytes(), response); // The audits leave bodies unread.
  };
  const results = await Promise.all(
    serverAudits({ url: `${it.address}/graphql`, fetchFn }).map(({ fn }) => fn()),
  );
  assert.ok(results.length >= 60);
  assert.deepEqual(
    results.flatMap((it) => it.status === "ok" ? [] : `${it.name}: ${it.reason}`),
    [],
  );
});

Deno.test("the documents of the guide run, and tell what REST tells", async () => {
  await using it = await open(2);
  const guide = await Deno.readTextFile(
    new URL("../../../docs/operations/graphql.md", import.meta.url),
  );
  const [query, mutation, subscription] = guide.match(/(?<=```graphql)[^`]+/g)!;
  assert.equal((await it.query(mutation)).errors, undefined);
  await seen(it.first, ({ nodes }) => nodes[1]?.state === "alive");
  const { data, errors } = await it.query(query, it.viewer);
  assert.equal(errors, undefined);
  assert.deepEqual([data.peers.length, data.peers[0].nodeId, data.topology.clusterSize], [
    1,
    "node-2",
    2,
  ]);
  assert.deepEqual(data.view.running.plugins.services.weights, { big: 2 });
  assert.deepEqual(data.view, (await it.ask("/api/v1/cluster/nodes/node-2/config")).body);
  await using stats = it.subscribe(subscription);
  assert.ok((await next(stats)).data.networkStatsStream.bytesSent > 0);
  assert.ok((await next(stats)).data.networkStatsStream.bytesSent > 0);
});

Deno.test("without a token nothing is told, one that reads changes nothing, and failures have codes", async () => {
  await using it = await open(1);
  assert.equal((await it.query("{ peers { id } }", "wrong")).code, "unauthenticated");
  const hidden = {
    query: "query a { __typename } mutation b { leaveCluster }",
    operationName: "b",
  };
  assert.equal((await it.ask("POST /graphql", bearer(it.viewer), hidden)).status, 403);
  assert.ok(it.first.ready);
  const code = async (query: string) => (await it.query(query)).errors[0].extensions.code;
  assert.equal(await code('{ view(name: "none") }'), "not_found");
  assert.equal(await code("{ events(tail: -1) { id } }"), "invalid_argument");
  assert.equal(
    await code('mutation { updateConfig(key: "plugins.services.x", value: 1) }'),
    "config_invalid",
  );
  assert.equal(await code('mutation { updateConfig(key: "", value: 1) }'), "invalid_argument");
});

Deno.test("updateConfig refuses an unknown balancer, and changes nothing", async () => {
  // An unknown balancer in the node's own configuration must not block other changes.
  const services = { routes: { old: { balancer: "gone" } } };
  await using it = await lab(2, {}, { plugins: { graphql: {}, services, mine: { use: "load" } } });
  const update = async (key: string, value: string, id = "node-1") => {
    const query =
      `mutation { updateConfig(nodeId: "${id}", key: "plugins.${key}", value: ${value}) }`;
    return (await it.ask("POST /graphql", bearer(token), { query })).body.errors?.[0];
  };
  for (
    const [key, value, id] of [
      ["services.balancer", '"best"'],
      ["services.balancer", '"mine"', "node-2"],
      ["services.balancer", '"graphql"'],
      ["services.routes.orders.balancer", '"best"'],
      ["services.routes", '{ orders: { balancer: "best" } }'],
      ["services", '{ balancer: "best" }'],
    ]
  ) {
    const error = await update(key, value, id);
    assert.equal(error?.extensions.code, "config_invalid", `${key}: ${value}`);
    assert.match(error.message, /balancer: unknown balancer "/);
  }
  assert.deepEqual((await it.ask("/api/v1/cluster/nodes/node-1/config")).body.changes, []);
  assert.equal(await update("services.balancer", '"sticky"'), undefined);
  assert.equal(await update("services.balancer", '"mine"'), undefined);
});

Deno.test("documents that are deep, dear, long or that multiply are refused, and introspection is not", async () => {
  await using it = await open(1);
  const many = (count: number, part: (at: number) => string) =>
    Array.from({ length: count }, (_, at) => part(at)).join(" ");
  const doubling = many(60, (at) => `fragment f${at} on __Type { ...f${at + 1} ...f${at + 1} }`);
  for (
    const [query, why] of [
      [`{ __type(name: "Node") { ${"ofType {".repeat(20)} name ${"}".repeat(22)}`, /maxDepth/],
      [`{ ${many(21, (at) => `a${at}: view(name: "stats")`)} }`, /maxCost/],
      [`{ peers { ... { methods { ${many(21, (at) => `a${at}: calls`)} } } } }`, /maxCost/],
      [`{ __schema { types { ...f0 } } } ${doubling}`, /maxCost/],
      [`fragment unused on Query { __schema { types { ...f0 } } } ${doubling}`, /maxCost/],
      [`{ events { ${many(20, (at) => `a${at}: data`)} } }`, /maxCost/],
      [`{ events { ${"a".repeat(65)}: type } }`, /alias/],
      ["{ ...a } fragment a on Query { ...a }", /references itself/],
      ["{a".repeat(5000), /1000 tokens/],
      [" ".repeat(70_000), /too_large/],
    ] as const
  ) assert.match(JSON.stringify(await it.query(query)), why);
  assert.ok((await it.query(getIntrospectionQuery())).data.__schema);
});

Deno.test("subscribers hear of a node that comes, and are let go when this one leaves", async () => {
  await using it = await open(1);
  const [{ id }] = (await it.query("{ events(tail: 1) { id } }")).data.events;
  await using topology = it.subscribe("subscription { topologyChanges { clusterSize } }");
  const size = async () => (await next(topology)).data.topologyChanges.clusterSize;
  assert.equal(await size(), 1);
  const second = await it.cluster.add({ log() {} });
  while (await size() !== 2);
  await using events = it.subscribe(`subscription { peerEvents(after: "${id}") { nodeId } }`);
  while ((await next(events)).data.peerEvents.nodeId !== second.id);

  const join = async (seed: string) =>
    (await it.query(`mutation { joinCluster(seedNodes: ["${seed}"]) { success clusterSize } }`))
      .data.joinCluster;
  assert.deepEqual(await join(second.addresses[0]), { success: true, clusterSize: 2 });
  assert.equal((await join("memory://nobody")).success, false);
  assert.deepEqual(await it.query("mutation { leaveCluster }"), { data: { leaveCluster: true } });
  await Promise.all([Array.fromAsync(events), Array.fromAsync(topology), it.first.closed]);
});

Deno.test("a token has its share of subscriptions, gets back a quiet one that it left, and loses them with itself", async () => {
  await using it = await open(1, { maxSubscriptions: 2 });
  const every = (seconds: number, as = it.viewer) =>
    it.subscribe(`subscription { networkStatsStream(intervalSecs: ${seconds}) { bytesSent } }`, as);
  const ending = async (items: ReturnType<typeof every>) =>
    (await Array.fromAsync(items)).at(-1).errors[0].extensions.code;
  {
    await using quiet = every(3600);
    assert.ok((await next(quiet)).data);
    assert.equal(await ending(every(1)), "overloaded");
    await using other = every(1, token);
    assert.ok((await next(other)).data);
  }
  for (let tries = 0;; tries++) {
    assert.ok(tries < 400, "the place was not given back");
    await using again = every(1);
    if (!(await next(again)).data) continue;
    await Deno.remove(it.tokenPath);
    return assert.equal(await ending(again), "unauthenticated");
  }
});

Deno.test("streams of every kind ask proxies not to gather them, and claim no coding", async () => {
  await using it = await open(1);
  await using _serving = serveOrders(it.first);
  const asks = {
    "POST /graphql": { query: "subscription { peerEvents { type } }" },
    "POST /services/orders/track": Object(1),
    "/api/v1/cluster/watch": undefined,
    "/api/v1/network/events": undefined,
  };
  for (const [what, input] of Object.entries(asks)) {
    const { headers, body } = await it.send(
      what,
      { ...bearer(token), accept: "text/event-stream" },
      input,
    );
    await body!.cancel();
    assert.deepEqual([headers.get("x-accel-buffering"), headers.get("content-encoding")], [
      "no",
      null,
    ], what);
  }
});
