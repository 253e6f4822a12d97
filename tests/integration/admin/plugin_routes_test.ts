/** The routes of a user's plugin: the router, the scope check and OpenAPI must agree. */
import assert from "node:assert/strict";
import { z } from "zod";
import type { AdminRoutes } from "../../../core/contracts/admin.ts";
import { MycnetError } from "../../../core/kernel/errors.ts";
import { defineService } from "../../../mod.ts";
import { route, routeGroup } from "../../../plugin.ts";
import { routesPlugin } from "../../../plugins/operations/admin/fakes.ts";
import type { AdminRoute } from "../../../plugins/shared/http/router.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { bearer, lab, serveOrders } from "./fixture.ts";

const summary = "A route of a test.";

function get(path: string, scope?: AdminRoute["scope"]): AdminRoute {
  return route("GET", path, { summary, scope, handler: () => path });
}

/** Starts a node with one plugin for each group, mounted in this order. */
function start(...groups: AdminRoutes[]): ReturnType<typeof lab> {
  const entries = groups.map((it, i) => [`group${i}`, { use: routesPlugin(`group${i}`, it) }]);
  return lab(1, {}, { plugins: Object.fromEntries(entries) });
}

Deno.test("only a GET without parameters that readers may use can be a view", () => {
  const options = { summary, view: "v", handler() {} };
  const refusal = { code: "invalid_argument", message: /^route \w+ \/x\S*: the view "v" / };
  assert.throws(() => route("GET", "/x", { ...options, scope: "operate" }), refusal);
  assert.throws(() => route("POST", "/x", { ...options, scope: "read" }), refusal);
  assert.throws(() => route("GET", "/x/:id", options), refusal);
  assert.throws(() => route("GET", "/x", { ...options, query: z.object({}) }), refusal);
  for (const scope of [undefined, "read", "open"] as const) {
    route("GET", "/x", { ...options, scope });
  }
});

Deno.test("a route with an invalid method is refused", () => {
  assert.throws(() => route("get" as "GET", "/x", { summary, handler() {} }), {
    code: "invalid_argument",
    message: /^route get \/x: the method must be one of GET, /,
  });
});

clusterTest("the remedy of a 404 fits what was not found", async () => {
  const handler = () => {
    throw new MycnetError("not_found", "no such note");
  };
  await using it = await start(routeGroup("/n", [route("GET", "/n/:id", { summary, handler })]));
  const [node] = it.cluster.nodes;
  await using _ = serveOrders(node);
  const remedyOf = async (what: string, body?: object) =>
    (await it.ask(what, undefined, body)).body.remedy;
  for (const path of ["/nowhere", "/n/1/2"]) assert.match(await remedyOf(path), /openapi\.json/);
  assert.doesNotMatch(await remedyOf("/n/1"), /services|openapi/);
  for (const path of ["/services/orders/cancel", "/services/refunds/cancel"]) {
    assert.match(await remedyOf(`POST ${path}`, {}), /`mycnet services`/);
  }
  const newer = defineService("orders", {
    version: 1,
    methods: { cancel: { input: z.void(), output: z.void() } },
  });
  await assert.rejects(node.client(newer).cancel(), { remedy: /`mycnet services`/ });
});

clusterTest("a read token reaches a route behind other groups at the same path", async () => {
  let calls = 0;
  const fetch = () => (calls++, new Response(null, { status: 404 }));
  await using it = await start(
    routeGroup("/n", [get("/n/first"), get("/n/secret", "operate")]),
    { path: "/n", fetch },
    routeGroup("/n", [get("/n/:id")]),
    routeGroup("/n/deep/er", [get("/n/deep/er")]),
  );
  const statusOf = async (what: string) => (await it.ask(what, bearer(it.viewer))).status;
  for (const what of ["/n/first", "/n/second", "HEAD /n/second", "/n/deep/er"]) {
    assert.equal(await statusOf(what), 200, what);
  }
  for (const what of ["/n/secret", "/n/%73ecret/", "POST /n/first", "/n/no/such"]) {
    assert.equal(await statusOf(what), 403, what);
  }
  assert.equal(calls, 0, "a group that lists no route for readers is not called");
});

clusterTest("groups that share a path keep a handler's 404, and merge Allow", async () => {
  const handler = () => {
    throw new MycnetError("not_found", "no such note");
  };
  await using it = await start(
    routeGroup("/n", [route("PUT", "/n/:id", { summary, handler })]),
    routeGroup("/n", [route("GET", "/n/:id", { summary, handler })]),
    routeGroup("/n", [route("POST", "/n/:id", { summary, handler })]),
  );
  for (const headers of [undefined, bearer(it.viewer)]) {
    const { status, body } = await it.ask("/n/1", headers);
    assert.deepEqual([status, body.detail], [404, "no such note"]);
  }
  const { status, headers } = await it.ask("DELETE /n/1");
  assert.deepEqual([status, headers.get("allow")], [405, "PUT, GET, HEAD, POST"]);
});

clusterTest("an open route in a guarded group takes any token, as OpenAPI says", async () => {
  await using it = await start(
    routeGroup("/n", [get("/n", "open")]),
    { ...routeGroup("/o", [get("/o", "open")]), open: true },
  );
  assert.equal((await it.ask("/n", bearer(it.viewer))).status, 200);
  assert.equal((await it.ask("/n", {})).status, 401);
  assert.equal((await it.ask("/o", {})).status, 200);
  const { paths } = (await it.ask("/openapi.json")).body;
  assert.deepEqual([paths["/n"].get.security, paths["/o"].get.security], [
    [{ token: ["read"] }],
    [],
  ]);
});

clusterTest("a route's path may have characters that a URL escapes", async () => {
  await using it = await start(routeGroup("/n", [get("/n/café"), get("/n/a b/:id{[^ ]+}")]));
  for (const path of ["/n/café", "/n/caf%c3%a9", "/n/a b/20"]) {
    assert.equal((await it.ask(path.replace(" ", "%20"))).status, 200, path);
  }
});

clusterTest("OpenAPI lists the routes that are served, with unique ids", async () => {
  const put = (path: string, body: z.ZodType) =>
    route("PUT", path, { summary, body, handler() {} });
  await using it = await start(
    routeGroup("/n", [put("/n/a-b", z.string()), put("/n/a/b", z.boolean()), get("/outside")]),
    routeGroup("/n", [put("/n/a-b", z.number())]),
    routeGroup("/:unmounted", [get("/:unmounted")]),
  );
  const { paths, components } = (await it.ask("/openapi.json")).body;
  const types = ["/n/a-b", "/n/a/b"].map((path) =>
    components.schemas[paths[path].put.operationId].type
  );
  assert.deepEqual(types, ["string", "boolean"]);
  assert.deepEqual([paths["/outside"], paths["/{unmounted}"]], [undefined, undefined]);
});

clusterTest("OpenAPI has the response schema of a plugin's route", async () => {
  const response = z.object({ hits: z.int() });
  await using it = await start(
    routeGroup("/n", [route("GET", "/n", { summary, response, handler: () => ({ hits: 1 }) })]),
  );
  const { paths, components } = (await it.ask("/openapi.json")).body;
  const { $ref } = paths["/n"].get.responses["2XX"].content["application/json"].schema;
  assert.deepEqual(components.schemas[$ref.split("/").at(-1)].required, ["hits"]);
});

clusterTest("OpenAPI marks the query parameters that a route requires", async () => {
  const query = z.object({ key: z.string(), tier: z.string().default("primary") });
  await using it = await start(
    routeGroup("/n", [route("GET", "/n", { summary, query, handler() {} })]),
  );
  const { parameters } = (await it.ask("/openapi.json")).body.paths["/n"].get;
  assert.deepEqual([parameters[0].required, parameters[1].required], [true, undefined]);
});

clusterTest("the gateway tells an unknown method from an unknown service by reason", async () => {
  await using it = await start();
  await using _ = serveOrders(it.cluster.nodes[0]);
  const reasonOf = async (path: string) =>
    (await it.ask(`POST ${path}`, undefined, {})).body.reason;
  assert.equal(await reasonOf("/services/orders/cancel"), "unknown_method");
  assert.equal(await reasonOf("/services/refunds/cancel"), undefined);
});

clusterTest(
  "the most specific operation of a group with its own fetch sets the scope",
  async () => {
    const listed = (path: string, scope: "read" | "operate") =>
      ({ method: "GET", path, summary, scope }) as const;
    const operations = [
      listed("/h/:id", "read"),
      listed("/h/secret", "operate"),
      listed("/h/keys/:id", "operate"),
      listed("/h/keys/public", "read"),
      listed("/h/:id/size", "read"),
    ];
    await using it = await start({ path: "/h", operations, fetch: () => new Response("ok") });
    const statusOf = async (what: string) => (await it.ask(what, bearer(it.viewer))).status;
    for (const what of ["/h/1", "/h/%E0", "/h/keys/public", "/h/1/size"]) {
      assert.equal(await statusOf(what), 200, what);
    }
    for (const what of ["/h/secret", "/h/%73ecret", "/h/keys/1", "/h/keys/size"]) {
      assert.equal(await statusOf(what), 403, what);
    }
  },
);
