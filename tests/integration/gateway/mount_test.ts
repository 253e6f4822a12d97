/** The gateway's `fetch` handler in the application's own server. */
import { client } from "@mycnet/client";
import { Hono } from "hono";
import assert from "node:assert/strict";
import { freePort } from "../../harness/ports.ts";
import { openShop, type shop, token } from "./shop.ts";

const local = { hostname: "127.0.0.1", port: 0, onListen() {} };

for (const prefix of ["", "/api"]) {
  Deno.test(`Hono serves pages, calls and the socket on one port, under "${prefix}"`, async () => {
    const port = freePort();
    const bindAddress = `127.0.0.1:${port}`;
    await using it = await openShop({
      listen: false,
      bindAddress,
      basePath: prefix || "/",
      anonymous: ["shop/who"],
    });
    const statuses: number[] = [];
    const app = new Hono<{ Bindings: Deno.ServeHandlerInfo }>()
      .use((c, next) => next().then(() => void statuses.push(c.res.status)))
      .get("/", (c) => c.text("home"))
      .all(`${prefix}/*`, (c) => it.gateway.fetch(c.req.raw, c.env));
    await using _server = Deno.serve({ ...local, port }, app.fetch);
    it.gateway.serve(app.fetch);
    const url = `${it.gateway.address}${prefix}/services/shop`;
    const till = client<typeof shop>(url, { token, webSocket: true });
    assert.deepEqual(await Array.fromAsync(till.count(2)), [0, 1]);
    assert.deepEqual(statuses, [101, 200]);
    assert.equal(await till.echo(1), 1);
    assert.equal(await (await fetch(it.gateway.address)).text(), "home");
    const stranger = client<typeof shop>(url);
    assert.equal((await stranger.who()).client, "anonymous:127.0.0.1");
    await assert.rejects(stranger.echo(1), { code: "unauthenticated" });

    const leaving = new AbortController();
    const init = { method: "POST", headers: { authorization: `Bearer ${token}` } };
    const waiting = assert.rejects(fetch(`${url}/wait`, { ...init, signal: leaving.signal }));
    await it.begun;
    leaving.abort();
    await Promise.all([waiting, it.cancelled]);
  });
}

Deno.test("the handler outlives a restart of the plugin, and refuses once the node stops", async () => {
  await using it = await openShop({ listen: false, basePath: "/" });
  await using server = Deno.serve(local, it.gateway.fetch);
  const address = `http://127.0.0.1:${server.addr.port}`;
  const till = client<typeof shop>(`${address}/services/shop`, { token, attempts: 1 });
  await assert.rejects(it.change({ maxConnections: 5 }), /no effect with listen: false/);
  await it.change({ listen: true });
  assert.equal(await till.echo(1), 1);
  await it.front.stop();
  await assert.rejects(till.echo(1), { code: "closed", mayHaveRun: false });
  assert.equal((await fetch(`${address}/readyz`, { method: "HEAD" })).status, 503);
});

Deno.test("an application on the gateway's port is answered until that port closes", async () => {
  await using it = await openShop({});
  const app = new Hono().get("/", (c) => c.text("home")).all(
    "/api/*",
    (c) => it.gateway.fetch(c.req.raw),
  );
  it.gateway.serve(app.fetch);
  assert.throws(() => it.gateway.serve(app.fetch), { code: "duplicate_handler" });
  const { address } = it.gateway;
  const till = client<typeof shop>(`${address}/api/services/shop`, { token, webSocket: true });
  assert.equal(await (await fetch(address)).text(), "home");
  assert.deepEqual(await Array.fromAsync(till.count(2)), [0, 1]);
  const stopped = it.front.stop();
  const init = { method: "POST", headers: { authorization: `Bearer ${token}` } };
  for (;;) {
    const response = await fetch(`${address}/api/services/shop/who`, init).catch(() => {});
    if (response === undefined) break;
    assert.equal(response.status, 200, await response.text());
  }
  await stopped;
});

const post = { method: "POST", headers: { authorization: `Bearer ${token}` } };

Deno.test("a mounted method has one URL", async () => {
  await using it = await openShop({});
  it.gateway.serve(it.gateway.fetch);
  const statusOf = async (path: string) => {
    const response = await fetch(it.gateway.address + path, post);
    await response.body?.cancel();
    return response.status;
  };
  assert.equal(await statusOf("/api/services/shop/who"), 200);
  const others = [
    "/services/shop/who",
    "/api/v2/services/shop/who",
    "/apis/services/shop/who",
    "/api//services/shop/who",
    "/api/services/%73hop/who",
    "/api/services/shop/%77ho",
    "/api/services/shop/who/",
  ];
  for (const path of others) assert.equal(await statusOf(path), 404, path);
});

Deno.test("each stream of a WebSocket passes the application's middleware", async () => {
  await using it = await openShop({ anonymous: ["shop"] });
  const users: (string | null)[] = [];
  it.gateway.use(({ headers }) => void users.push(headers.get("x-user")));
  const seen: string[] = [];
  let guard = (_c, next) => next();
  const app = new Hono<{ Bindings: object }>()
    .use((c, next) => (seen.push(`${c.req.method} ${c.req.path}`), next()))
    .use("/api/services/shop/*", (c, next) => guard(c, next))
    .all("/api/*", (c) => it.gateway.fetch(c.req.raw, c.env));
  it.gateway.serve(app.fetch);
  const till = client<typeof shop>(`${it.gateway.address}/api/services/shop`, { webSocket: true });
  assert.deepEqual(await Array.fromAsync(till.count(2)), [0, 1]);
  assert.deepEqual(seen, ["GET /api/services/", "POST /api/services/shop/count"]);

  guard = (c) => c.body(null, 403);
  await assert.rejects(Array.fromAsync(till.count(2)), /403/);

  // The authenticator sees the copy, and the stream stays on the socket.
  guard = (c) =>
    it.gateway.fetch(
      new Request(c.req.raw, { headers: [...c.req.raw.headers, ["x-user", "ada"]] }),
    );
  seen.length = 0;
  assert.deepEqual(await Array.fromAsync(till.count(1)), [0]);
  assert.equal(seen.filter((it) => it.startsWith("POST")).length, 1);
  assert.equal(users.at(-1), "ada");

  guard = (c, next) => next().then(() => void (c.res = new Response(null, { status: 403 })));
  await assert.rejects(Array.fromAsync(till.follow()), { code: "permission_denied" });
  await it.cancelled;
});

Deno.test("without the application's handler, a mounted gateway's streams use HTTP", async () => {
  await using it = await openShop({ listen: false });
  const statuses: number[] = [];
  await using server = Deno.serve(local, async (request, info) => {
    const response = await it.gateway.fetch(request, info);
    statuses.push(response.status);
    return response;
  });
  const url = `http://127.0.0.1:${server.addr.port}/api/services/shop`;
  const till = client<typeof shop>(url, { token, webSocket: true });
  assert.deepEqual(await Array.fromAsync(till.count(2)), [0, 1]);
  assert.deepEqual(statuses, [406, 200]);
});
