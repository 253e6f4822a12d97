// It walks the routes that /openapi.json lists, so it covers a new route without a change.
import assert from "node:assert/strict";
import { views } from "../../../core/mod.ts";
import { createNodeWith } from "../../../core/node/create_node.ts";
import { catalog } from "../../../plugins/catalog/mod.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { tempFolder } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";
import { bearer, lab, token } from "./fixture.ts";
import { mark, markedPlugins, names, plant, tenants } from "./planted.ts";

type Lab = Awaited<ReturnType<typeof lab>>;
type Paths = Record<string, Record<string, { security: { token: string[] }[] }>>;

/** The queries of the routes that need one, or that answer differently to one. */
const queries: Readonly<Record<string, readonly string[]>> = {
  "/api/v1/cluster/events": ["", "?follow=true"],
  "/api/v1/cluster/watch": ["?events=500"],
  "/api/v1/stores/primary/records": ["?store=tokens"],
  "/api/v1/stores/latent/records": ["?store=carts"],
  "/api/v1/spores/explain": ["?subject=carts"],
};

/** The routes that have no answer on a single node. They are about nodes, and not about data. */
const unanswered = [
  "/api/v1/network/gossip/rtt",
  "/api/v1/network/peers/{id}",
];

const graphqlViews = (view: string) => `{ view(name: "${view}") }`;
const graphqlQueries = [
  "{ events(tail: 1000) { data } }",
  "{ clusterHealth { reasons } topology { members { failing { reason } } } }",
];

/** Where an operator must find the mark. This shows that it has been planted. */
const plantedAt = [
  "/api/v1/sessions",
  "/api/v1/cluster/sessions",
  "/api/v1/cluster/events",
  "/api/v1/coordination/jobs",
  "/api/v1/network/outbox",
  "/api/v1/routing",
  "/api/v1/services/shop/route",
  "/api/v1/sessions/resets/history",
  "/api/v1/workflows/orders/runs?state=stuck",
  ...["config", "locks", "logs", "stores"].map((it) => `/api/v1/cluster/nodes/node-1/${it}`),
];

/** Reads an answer. Of a stream it reads the past events, of which `plant` has caused the last. */
async function textOf(response: Response): Promise<string> {
  if (response.headers.get("content-type") !== "text/event-stream") return await response.text();
  let text = "";
  for await (const part of response.body!.pipeThrough(new TextDecoderStream())) {
    text += part;
    if (text.includes("config_changed")) break;
  }
  return text;
}

/** Returns the requests for a route, with each planted name in the place of its parameters. */
function requestsFor(path: string, viewNames: readonly string[], runAt: number): string[] {
  const ofNode = path.replace(/\{(id|node)\}/, "node-1");
  const fillings = path.includes("{view}") ? viewNames : names;
  const filled = new Set(fillings.map((it) => ofNode.replace(/\{\w+\}/g, it)));
  const ofRun = path.endsWith("/jobs/run") ? `?job=report&at=${runAt}` : "";
  return [...filled].flatMap((it) => (queries[path] ?? [ofRun]).map((query) => it + query));
}

async function start(): Promise<Lab> {
  await using stack = new AsyncDisposableStack();
  const plugins = {
    ...markedPlugins,
    graphql: {},
    prometheus: {},
    files: {},
    replication: {},
    swim: { bindAddress: "127.0.0.1:0", insecure: true },
  };
  const it = stack.use(await lab(1, { rate: { perSecond: 10_000, burst: 10_000 } }, { plugins }));
  await plant(it.cluster.nodes[0]);
  for (const path of plantedAt) {
    await waitFor(`the mark at ${path}`, async () => {
      return (await textOf(await it.send(path))).includes(mark);
    });
  }
  stack.move();
  return it;
}

clusterTest(
  "no route, view, event, metric or GraphQL field shows a reader users' data",
  async () => {
    await using it = await start();
    const reader = bearer(it.viewer);
    const paths: Paths = (await it.ask("/openapi.json")).body.paths;
    const viewNames = (await it.ask("/api/v1/cluster/nodes/node-1/views")).body.views;
    const { jobs: [{ runs }] } = (await it.ask("/api/v1/coordination/jobs")).body;
    const runAt = runs.find((run: { error?: string }) => run.error).at;
    const leaks: string[] = [];
    const silent: string[] = [];
    const check = async (what: string, response: Response) => {
      const text = await textOf(response);
      const at = text.indexOf(mark);
      if (at >= 0) leaks.push(`${what}: ${text.slice(Math.max(0, at - 60), at + 20)}`);
    };

    // These first, since a node keeps only the latest runs of a job.
    const routes = Object.keys(paths).filter((path) => paths[path].get !== undefined)
      .sort((a, b) => Number(b.endsWith("/run")) - Number(a.endsWith("/run")));
    for (const path of new Set([...routes, "/metrics"])) {
      let isAnswered = false;
      for (const request of requestsFor(path, viewNames, runAt)) {
        const response = await it.send(request, reader);
        isAnswered ||= response.ok || response.status === 403;
        await check(request, response);
      }
      if (!isAnswered) silent.push(path);
    }
    for (const query of [...graphqlQueries, ...viewNames.map(graphqlViews)]) {
      const response = await it.send("POST /graphql", reader, { query });
      assert.equal(response.status, 200, query);
      await check(query, response);
    }
    const { events: [first] } = (await it.ask("/api/v1/cluster/events?tail=2000")).body;
    const query = `subscription { peerEvents(after: "${first.id}") { data } }`;
    const accept = "text/event-stream";
    await check(query, await it.send("POST /graphql", { ...reader, accept }, { query }));

    assert.deepEqual(leaks, []);
    assert.deepEqual(silent.sort(), unanswered, "give such a route a query or a planted name");
  },
);

clusterTest("a reader sees the figures, and is told what needs operate", async () => {
  await using it = await start();
  const read = (path: string) => it.ask(path, bearer(it.viewer));
  const view = async (name: string) => (await read(`/api/v1/cluster/nodes/node-1/${name}`)).body;
  const hidden = "(needs the scope operate)";

  const lock = (await view("locks")).locks.find((it: { kind: string }) => it.kind === "lock");
  assert.deepEqual([lock.name, lock.holder], [hidden, "node-1"]);
  const { plugins } = (await view("config")).running;
  assert.deepEqual([plugins.tenants, plugins.delivery], [hidden, markedPlugins.delivery]);
  for (const path of ["/api/v1/cluster/logs", "/api/v1/cluster/nodes/node-1/logs"]) {
    const { status, body } = await read(path);
    assert.equal(status, 403);
    assert.match(body.detail, /the scope operate/);
  }
  const query = graphqlViews("config");
  assert.ok(
    (await textOf(await it.send("POST /graphql", bearer(token), { query }))).includes(mark),
  );
});

clusterTest("a plugin that an executable has built in is a user's plugin too", async () => {
  await using folder = await tempFolder();
  await using node = await createNodeWith(catalog.withPlugins([tenants]), {
    config: false,
    log() {},
    node: { id: "a", stateDir: folder.path, bindAddress: false },
    plugins: {
      identity: { insecure: true },
      tls: false,
      tcp: { insecure: true },
      admin: false,
      swim: false,
      tenants: { ada: mark },
    },
  });
  const all = node.get(views);
  assert.ok(JSON.stringify(await all.read("a", "config")).includes(mark));
  assert.ok(!JSON.stringify(await all.withoutUserData().read("a", "config")).includes(mark));
});
