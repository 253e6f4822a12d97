/** Streams of `@mycnet/client` over the public gateway's WebSocket, and the fallback to HTTP. */
import { type CallError, client as anyClient, type ClientOptions } from "@mycnet/client";
import assert from "node:assert/strict";
import { z } from "zod";
import { Socket } from "../../../client/socket.ts";
import { openStream } from "../../../client/streams.ts";
import { publicGateway } from "../../../core/contracts/gateway.ts";
import { defineService } from "../../../mod.ts";
import { createTestCluster } from "../../../testing.ts";
import { waitFor } from "../../harness/wait.ts";
import { openShop, type shop, token } from "./shop.ts";

/** A client that chooses the socket, as one in a browser does. */
const client: typeof anyClient = (url, options) => anyClient(url, { webSocket: true, ...options });

/** Records the sockets and the HTTP requests of this process. */
function watchTransports() {
  const { WebSocket: RealSocket, fetch: realFetch } = globalThis;
  const sockets: WebSocket[] = [];
  const requests: string[] = [];
  globalThis.WebSocket = class extends RealSocket {
    constructor(url: string | URL, protocols?: string[]) {
      super(url, protocols);
      sockets.push(this);
    }
  } as typeof WebSocket;
  globalThis.fetch = (url, init) => {
    requests.push(`${url}`);
    return realFetch(url, init);
  };
  const restore = () => void Object.assign(globalThis, { WebSocket: RealSocket, fetch: realFetch });
  return { sockets, requests, [Symbol.dispose]: restore };
}

/** Opens the shop's endless stream, and reads its first item. */
async function follow(url: string, options: ClientOptions) {
  const items = client<typeof shop>(url, options).follow()[Symbol.asyncIterator]();
  assert.equal((await items.next()).value, "open");
  return items;
}

for (const maxConnections of [false, 16]) {
  Deno.test(`all streams share one socket (maxConnections: ${maxConnections})`, async () => {
    await using it = await openShop({ maxConnections });
    using seen = watchTransports();
    const open = await Promise.all(Array.from({ length: 50 }, () => follow(it.url, { token })));
    const { count, echo } = client<typeof shop>(it.url, { token });
    const unread = count(1e9)[Symbol.asyncIterator]();
    await unread.next();
    // More than a window, so it needs credit.
    assert.equal((await Array.fromAsync(count(20_000))).length, 20_000);
    await assert.rejects(Array.fromAsync(count("x" as never)), { code: "invalid_argument" });
    assert.deepEqual([seen.sockets.length, seen.requests], [1, []]);
    assert.ok(!seen.sockets[0].url.includes(token));
    // A method that does not stream runs over HTTP, also if its caller iterates.
    assert.deepEqual(await Array.fromAsync(echo([1]) as never), [1]);
    await open.pop()!.return!();
    await it.cancelled;
    for (const items of [unread, ...open]) await items.return!();
    await waitFor("the socket to close", () => seen.sockets[0].readyState === WebSocket.CLOSED);
  });
}

Deno.test("each stream has its own credentials and limits, and ends alone when they are revoked", async () => {
  const other = "0123456789-of-the-other";
  const tokens = { till: { token }, other: { token: other, services: ["shop/follow"] } };
  await using it = await openShop({ tokens, maxStreams: 4, maxBodyBytes: 100 });
  using seen = watchTransports();
  const second = await follow(it.url, { token: other });
  const first = await follow(it.url, { token });
  const count = (options: ClientOptions, to: unknown = 1) =>
    Array.fromAsync(client<typeof shop>(it.url, { attempts: 1, ...options }).count(to as number));
  await assert.rejects(count({}), { code: "unauthenticated" });
  await assert.rejects(count({ token: other }), { code: "permission_denied" });
  await assert.rejects(count({ token }), { code: "overloaded" });
  await it.change({ maxStreams: 100, tokens: { till: { token } } });
  await assert.rejects(second.next(), { code: "unauthenticated" });
  await assert.rejects(count({ token }, "x".repeat(200)), { code: "too_large" });
  await assert.rejects(count({ token, metadata: { client: "x" } }), { code: "invalid_argument" });
  assert.deepEqual(await count({ token }), [0]);
  assert.deepEqual([seen.sockets.length, seen.requests], [1, []]);
  await first.return!();
});

Deno.test("an authenticator is asked once for a stream, and reads the listed headers", async () => {
  await using it = await openShop({ webSocket: { headers: ["x-api-key"] } });
  const unused = new Set(["a", "b", "c"]);
  it.gateway.use(({ headers, method, url }) => {
    assert.equal(`${method} ${url}`, `POST ${it.url}/follow`);
    const key = headers.get("x-api-key") ?? headers.get("x-unlisted")!;
    const expiresAt = key === "b" ? Date.now() : undefined;
    return unused.delete(key) ? { name: key, expiresAt } : undefined;
  });
  using seen = watchTransports();
  const first = await follow(it.url, { headers: { "x-api-key": "a" } });
  const expiring = client<typeof shop>(it.url, { headers: { "x-api-key": "b" } });
  await assert.rejects(Array.fromAsync(expiring.follow()), { code: "unauthenticated" });
  assert.deepEqual(seen.requests, []);
  const overHttp = await follow(it.url, { headers: { "x-unlisted": "c" } });
  assert.deepEqual([seen.sockets.length, seen.requests.length, unused.size], [1, 1, 0]);
  for (const items of [first, overHttp]) await items.return!();
});

Deno.test("a handshake needs credentials and a listed origin", async () => {
  await using it = await openShop({ origins: ["https://shop.example"] });
  const status = async (origin: string, head: object) => {
    const encoded = new TextEncoder().encode(JSON.stringify(head))
      .toBase64({ alphabet: "base64url", omitPadding: true });
    const { hostname, port } = new URL(it.url);
    using connection = await Deno.connect({ hostname, port: Number(port) });
    await connection.write(new TextEncoder().encode([
      "GET /services/ HTTP/1.1",
      `host: ${hostname}`,
      `origin: ${origin}`,
      "connection: upgrade",
      "upgrade: websocket",
      "sec-websocket-version: 13",
      "sec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==",
      `sec-websocket-protocol: mycnet.v1, ${encoded}\r\n\r\n`,
    ].join("\r\n")));
    const bytes = new Uint8Array(12);
    await connection.read(bytes);
    return Number(new TextDecoder().decode(bytes.subarray(9)));
  };
  const path = "/services/shop/follow";
  const head = { path, headers: { authorization: `Bearer ${token}` } };
  assert.equal(await status("https://shop.example", head), 101);
  assert.equal(await status("https://other.example", head), 403);
  assert.equal(await status("https://shop.example", { path }), 401);
  assert.equal(await status("https://shop.example", {}), 400);
});

Deno.test("a refused first stream does not keep the others from the socket", async () => {
  await using it = await openShop();
  using seen = watchTransports();
  const refused = assert.rejects(follow(it.url, {}), { code: "unauthenticated" });
  const open = await Promise.all([1, 2, 3].map(() => follow(it.url, { token })));
  await refused;
  assert.deepEqual([seen.sockets.length, seen.requests.length], [2, 1]);
  for (const items of open) await items.return!();
});

Deno.test("streams use HTTP without a socket at the gateway or in the runtime, and by default outside browsers", async () => {
  await using it = await openShop({ webSocket: false });
  using seen = watchTransports();
  const count = (options?: ClientOptions) =>
    Array.fromAsync(client<typeof shop>(it.url, { token, ...options }).count(2));
  assert.deepEqual(await Array.fromAsync(anyClient<typeof shop>(it.url, { token }).count(1)), [0]);
  const { WebSocket: watched } = globalThis;
  globalThis.WebSocket = undefined as never;
  assert.deepEqual(await count(), [0, 1]);
  globalThis.WebSocket = watched;
  assert.equal(seen.sockets.length, 0);
  assert.deepEqual(await Promise.all(Array.from({ length: 9 }, count)), Array(9).fill([0, 1]));
  assert.deepEqual([seen.sockets.length, seen.requests.length], [2, 11]);
});

Deno.test("the connection limiter closes an idle connection before a socket", async () => {
  await using it = await openShop({ maxConnections: 2 });
  using seen = watchTransports();
  const items = await follow(it.url, { token });
  const address = { hostname: "127.0.0.1", port: Number(new URL(it.url).port) };
  using idle = await Deno.connect(address);
  using _newest = await Deno.connect(address);
  assert.equal(await idle.read(new Uint8Array(1)).catch(() => null), null);
  assert.deepEqual(await Array.fromAsync(client<typeof shop>(it.url, { token }).count(1)), [0]);
  assert.equal(seen.sockets.length, 1);
  await items.return!();
});

Deno.test("a client gives up a socket that has been silent for 45 s, but answers pings", async () => {
  const sent: string[] = [];
  const made: SilentSocket[] = [];
  class SilentSocket {
    readyState = 1;
    onopen = () => {};
    onmessage = (_event: { data: string }) => {};
    constructor() {
      made.push(this);
    }
    send = (text: string) => void sent.push(text);
    close = () => void (this.readyState = 3);
  }
  let nowMs = 0;
  let timer = { atMs: 0, run() {} };
  const advance = (ms: number) => {
    nowMs += ms;
    if (timer.atMs <= nowMs) timer.run();
  };
  const { WebSocket, setTimeout, clearTimeout, performance } = globalThis;
  using restore = new DisposableStack();
  restore.defer(() =>
    Object.assign(globalThis, { WebSocket, setTimeout, clearTimeout, performance })
  );
  Object.assign(globalThis, {
    WebSocket: SilentSocket,
    setTimeout: (run: () => void, ms: number) => void (timer = { atMs: nowMs + ms, run }),
    clearTimeout() {},
    performance: { now: () => nowMs },
  });
  const head = { path: "/services/shop/follow", headers: {}, cookies: false };
  const events = new Socket("ws://gateway", head).stream(head, null, new AbortController().signal);
  const next = events.next();
  const [socket] = made;
  socket.onopen();
  advance(40_000);
  socket.onmessage({ data: '[0,"ping"]' });
  advance(40_000);
  assert.deepEqual([sent.at(-1), socket.readyState], ['[0,"pong"]', 1]);
  advance(5000);
  assert.deepEqual([(await next).value, socket.readyState], [["lost", null], 3]);
});

Deno.test("a large request uses HTTP, and one that is too large ends no other stream", async () => {
  await using it = await openShop({ maxBodyBytes: 100 });
  using seen = watchTransports();
  const items = await follow(it.url, { token });
  const { count } = client<typeof shop>(it.url, { token });
  for (const length of [20_000, 100_000]) {
    const input = "x".repeat(length) as never;
    await assert.rejects(Array.fromAsync(count(input)), { code: "too_large" });
  }
  const padded = client<typeof shop>(it.url, { token, headers: { "mycnet-x": "x".repeat(6000) } });
  assert.deepEqual(await Array.fromAsync(padded.count(1)), [0]);
  assert.deepEqual([seen.sockets.map((it) => it.readyState), seen.requests.length], [[1], 3]);
  await items.return!();
});

Deno.test("streams that rely on cookies share a socket while those are the same", async () => {
  await using it = await openShop({ anonymous: ["shop"] });
  using seen = watchTransports();
  const withCookies = () => follow(it.url, { credentials: "include" });
  const open = await Promise.all([withCookies(), withCookies()]);
  open.push(await follow(it.url, {}), await follow(it.url, { token, credentials: "include" }));
  assert.equal(seen.sockets.length, 1);
  open.push(await withCookies());
  assert.equal(seen.sockets.length, 1);
  for (const items of open) await items.return!();
});

Deno.test("streams use HTTP within their timeout when a handshake gets no answer", async () => {
  using _restore = watchTransports();
  let handshakes = 0;
  class UnansweredSocket {
    constructor() {
      handshakes++;
    }
    close() {}
  }
  Object.assign(globalThis, { WebSocket: UnansweredSocket });
  const url = "http://unanswered.invalid/services/shop/count";
  const response = new Response();
  const open = (patienceMs: number) => {
    const { signal } = new AbortController();
    const request = { url, headers: new Headers(), body: null, credentials: "omit", signal };
    return openStream({ ...request, patienceMs }, () => Promise.resolve(response));
  };
  const { performance, setTimeout, clearTimeout } = globalThis;
  using restore = new DisposableStack();
  restore.defer(() => Object.assign(globalThis, { performance, setTimeout, clearTimeout }));
  let nowMs = 0;
  const timers = new Map<() => void, number>();
  Object.assign(globalThis, {
    performance: { now: () => nowMs },
    setTimeout(run: () => void, ms: number) {
      timers.set(run, nowMs + ms);
      return run;
    },
    clearTimeout: (run: () => void) => timers.delete(run),
  });
  for (let count = 0; count < 3; count++) {
    const opened = open(500);
    await new Promise((resolve) => setTimeout(resolve));
    const [earliest] = [...timers].sort((a, b) => a[1] - b[1]);
    if (earliest !== undefined) {
      nowMs = earliest[1];
      earliest[0]();
    }
    assert.equal(await opened, response);
  }
  assert.deepEqual([handshakes, nowMs], [2, 1000]);
});

const ticker = defineService("ticker", {
  version: 1,
  methods: {
    finite: { input: z.void(), stream: z.int() },
    endless: { input: z.void(), stream: z.int(), endless: true },
  },
});

for (const webSocket of [true, false]) {
  Deno.test(`an error has the id of its request (webSocket: ${webSocket})`, async () => {
    const config = { bindAddress: "127.0.0.1:0", services: ["ticker"], anonymous: ["ticker"] };
    await using cluster = await createTestCluster(1, {
      node: () => ({ log() {}, plugins: { raft: false, "public-gateway": config } }),
    });
    const [node] = cluster.nodes;
    const ids: string[] = [];
    node.serve(ticker, {
      async *finite(_, { metadata }) {
        ids.push(metadata["request.id"]!);
        if (ids.length > 1) yield 1;
        throw new Error("broken");
      },
      async *endless() {},
    });
    const url = `${node.get(publicGateway).address}/services/ticker`;
    const { finite } = client<typeof ticker>(url, { webSocket });
    const failedId = () => Array.fromAsync(finite()).catch((it: CallError) => it.requestId);
    assert.deepEqual([await failedId(), await failedId()], ids);
  });
}

for (const maxConnections of [false, 16]) {
  Deno.test(`a stopping gateway ends endless streams, and lets others finish (maxConnections: ${maxConnections})`, async () => {
    const config = {
      bindAddress: "127.0.0.1:0",
      services: ["ticker"],
      anonymous: ["ticker"],
      drainTimeout: "25s",
      maxConnections,
    };
    await using cluster = await createTestCluster(2, {
      node: (at) => ({ plugins: { raft: false, "public-gateway": at === 0 && config } }),
    });
    const [front, back] = cluster.nodes;
    const goOn = Promise.withResolvers<void>();
    async function* tick() {
      yield 1;
      await goOn.promise;
      yield 2;
    }
    back.serve(ticker, { finite: tick, endless: tick });
    await front.client(ticker).finite()[Symbol.asyncIterator]().next();
    using seen = watchTransports();
    const url = `${front.get(publicGateway).address}/services/ticker`;
    const remote = client<typeof ticker>(url);
    const finite = remote.finite()[Symbol.asyncIterator]();
    const endless = remote.endless()[Symbol.asyncIterator]();
    await Promise.all([finite.next(), endless.next()]);
    const stopped = cluster.remove(front);
    await assert.rejects(endless.next(), { code: "closed" });
    const late = Array.fromAsync(client<typeof ticker>(url, { attempts: 1 }).finite());
    await assert.rejects(late, { code: "closed", mayHaveRun: false });
    goOn.resolve();
    assert.deepEqual([(await finite.next()).value, (await finite.next()).done], [2, true]);
    await stopped;
    assert.deepEqual(seen.requests, []);
  });
}
