import assert from "node:assert/strict";
import { clusterTest } from "../../harness/leaks.ts";
import { bearer, lab } from "./fixture.ts";

type Paths = Record<string, Record<string, { security: { token: string[] }[] }>>;

/** The routes whose scope is not the default, which is `read` for GET and otherwise `operate`. */
const exceptions: Readonly<Record<string, string>> = {
  "GET /api/v1/backup": "operate",
  "GET /api/v1/backup/restore": "operate",
  "GET /api/v1/cluster/logs": "operate",
  "GET /api/v1/memory/save": "operate",
  "GET /api/v1/coordination/state": "operate",
  "GET /api/v1/files/{node}": "operate",
  "GET /api/v1/network/events": "operate",
  "GET /api/v1/network/gossip/keyring": "operate",
  "GET /api/v1/network/partition": "operate",
  "GET /api/v1/queues/{queue}/count": "operate",
  "GET /api/v1/queues/{queue}/job": "operate",
  "GET /api/v1/queues/{queue}/jobs": "operate",
  "GET /api/v1/sessions/{type}/indexes": "operate",
  "GET /api/v1/sessions/{type}/indexes/{index}/check": "operate",
  "GET /api/v1/sessions/{type}/indexes/{index}/count": "operate",
  "GET /api/v1/sessions/{type}/indexes/{index}/sessions": "operate",
  "GET /api/v1/sessions/{type}/export": "operate",
  "GET /api/v1/sessions/{type}/consumer/set-aside": "operate",
  "GET /api/v1/sessions/{type}/state-schema": "operate",
  "GET /api/v1/sessions/{type}/keys": "operate",
  "GET /api/v1/sessions/{type}/session": "operate",
  "GET /api/v1/sessions/{type}/session/history": "operate",
  "GET /api/v1/sessions/{type}/losses": "operate",
  "GET /api/v1/spores/explain": "operate",
  "GET /api/v1/stores/latent/record": "operate",
  "GET /api/v1/stores/latent/records": "operate",
  "GET /api/v1/stores/latent/watch": "operate",
  "GET /api/v1/stores/primary/record": "operate",
  "GET /api/v1/stores/primary/records": "operate",
  "GET /api/v1/stores/primary/watch": "operate",
  "GET /api/v1/topics/listen": "operate",
  "GET /api/v1/workflows/{workflow}/count": "operate",
  "GET /api/v1/workflows/{workflow}/run": "operate",
  "GET /api/v1/workflows/{workflow}/runs": "operate",
  "POST /api/v1/session/code": "read",
  "POST /graphql": "read",
  "GET /api/v1/session": "open",
  "POST /api/v1/session": "open",
  "DELETE /api/v1/session": "open",
};

function start(): ReturnType<typeof lab> {
  return lab(1, { rate: { perSecond: 10_000, burst: 10_000 } }, {
    plugins: {
      files: {},
      graphql: {},
      partition: { insecure: true },
      replication: {},
      swim: { bindAddress: "127.0.0.1:0", insecure: true },
    },
  });
}

const fill = (path: string) => path.replace(/\{\w+\}/g, "node-1");

clusterTest("every declared route enforces its scope", async () => {
  await using it = await start();
  const paths: Paths = (await it.ask("/openapi.json")).body.paths;
  const statusOf = async (what: string, headers: Record<string, string>) => {
    const { status, body } = await it.send(what, headers);
    await body?.cancel();
    return status;
  };
  const unseen = new Set(Object.keys(exceptions));
  for (const [path, operations] of Object.entries(paths)) {
    for (const [name, { security }] of Object.entries(operations)) {
      const what = `${name.toUpperCase()} ${path}`;
      const scope = exceptions[what] ?? (name === "get" ? "read" : "operate");
      unseen.delete(what);
      assert.equal(security[0]?.token[0] ?? "open", scope, what);
      if (scope === "open") continue;
      assert.equal(await statusOf(fill(what), {}), 401, what);
      const refused = [401, 403].includes(await statusOf(fill(what), bearer(it.viewer)));
      assert.equal(refused, scope === "operate", what);
      if (name !== "get" || scope !== "operate") continue;
      assert.equal(await statusOf(`HEAD ${fill(path)}`, bearer(it.viewer)), 403, what);
    }
  }
  assert.deepEqual([...unseen], []);
});

clusterTest("every declared path answers another method with 405 and Allow", async () => {
  await using it = await start();
  const paths: Paths = (await it.ask("/openapi.json")).body.paths;
  for (const [path, operations] of Object.entries(paths)) {
    if (!path.startsWith("/api/")) continue;
    const { status, headers, body } = await it.ask(`PATCH ${fill(path)}`);
    assert.deepEqual([status, body.code], [405, "method_not_allowed"], path);
    const allowed = headers.get("allow")!.toLowerCase().split(", ");
    for (const method of Object.keys(operations)) assert.ok(allowed.includes(method), path);
  }
});
