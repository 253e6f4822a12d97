import { type CallError, client, type ClientOptions } from "@mycnet/client";
import { exportJWK, generateKeyPair, SignJWT, UnsecuredJWT } from "jose";
import assert from "node:assert/strict";
import { once } from "node:events";
import { connect } from "node:net";
import { networkOf } from "../../../core/kit/address.ts";
import plugin from "../../../plugins/communication/gateways/public.ts";
import { tempFolder } from "../../harness/processes.ts";
import { patienceMs, waitFor } from "../../harness/wait.ts";
import { openShop, type shop, token } from "./shop.ts";

const as = (url: string, options: ClientOptions = { token }) =>
  client<typeof shop>(url, { attempts: 1, ...options });
const headers = { authorization: `Bearer ${token}` };
const other = `${token}-2`;
const two = { till: { token }, bar: { token: other } };

/** Sends the beginning of a request, and gives that of the answer. */
async function raw(url: string, ...lines: string[]): Promise<string> {
  using connection = await Deno.connect({ port: Number(new URL(url).port) });
  await connection.write(new TextEncoder().encode(lines.join("\r\n")));
  const status = new Uint8Array(12);
  await connection.read(status);
  return new TextDecoder().decode(status);
}

/** Waits until a check no longer throws. */
async function passes(check: () => unknown): Promise<void> {
  await waitFor(`${check}`, check, () => true);
}

Deno.test("nothing is public unless it is named: not in calls, lists or hints, and no node is", async () => {
  await using it = await openShop({ services: ["shop/buy", "shop/wait"] });
  const get = async (path: string) =>
    await (await fetch(it.gateway.address + path, { headers })).text();
  await assert.rejects(as(it.url).echo(1), {
    code: "not_found",
    message: 'shop has no method "echo"',
  });
  for (const text of [await get("/services"), await get("/services/shop")]) {
    assert.match(text, /"buy"/);
    assert.doesNotMatch(text, /echo|node-|mycnet\./);
  }
  for (const path of ["/api/v1/network/peers", "/metrics", "/", "/services/shop%2Fbuy"]) {
    assert.match(await get(path), /"not_found"/);
  }
  const hidden = ({ problem }: CallError) =>
    problem.status !== undefined && !/node-/.test(JSON.stringify(problem));
  await assert.rejects(as(it.url).buy(0.5), hidden);
  await assert.rejects(as(it.url, { token, headers: { "mycnet-timeout": "50" } }).wait(), hidden);
  assert.equal(await get("/readyz"), "");
});

Deno.test("a configuration that would expose more than it seems to is refused", () => {
  assert.ok(plugin.parse({ bindAddress: "0.0.0.0:80", insecure: true }).ok);
  for (
    const wrong of [
      { bindAddress: "0.0.0.0:80" },
      { services: ["*"] },
      { services: ["mycnet.views"] },
      { anonymous: ["shop"] },
      { origins: ["*"] },
      { origins: ["null"] },
      { metadata: ["client.role"] },
      { tokens: { till: {} } },
      { jwt: { issuer: "i", audience: "a", jwksUrl: "http://id.example/keys" } },
    ]
  ) assert.equal(plugin.parse(wrong).ok, false, JSON.stringify(wrong));
});

Deno.test("each client calls what it may, and cannot tell the handler that it is another", async () => {
  const tokens = { till: { token }, bar: { token: other, services: ["shop/echo"] } };
  await using it = await openShop({ tokens, anonymous: ["shop/who"], metadata: ["language"] });
  const metadata = { language: "nl" };
  assert.deepEqual(await as(it.url).who(undefined, { metadata }), {
    client: "token:till",
    ...metadata,
  });
  const forwarded = as(it.url, { headers: { "x-forwarded-for": "192.0.2.1" } });
  assert.deepEqual(await forwarded.who(), { client: "anonymous:127.0.0.1" });
  await assert.rejects(as(it.url, {}).buy(1), { code: "unauthenticated" });
  await assert.rejects(as(it.url, { token: "wrong" }).who(), { code: "unauthenticated" });
  await assert.rejects(as(it.url, { token: other }).buy(1), { code: "permission_denied" });
  for (const name of ["meta-client", "meta-tenant", "node", "priority"]) {
    const forged = as(it.url, { headers: { [`mycnet-${name}`]: "high" } });
    await assert.rejects(forged.who(), /cannot be set by clients/);
  }
});

Deno.test("a token's file is made for its owner alone, and a changed one counts", async () => {
  await using folder = await tempFolder();
  const tokenPath = `${folder.path}/till.token`;
  await using it = await openShop({ tokens: { till: { tokenPath } } });
  assert.equal((await Deno.stat(tokenPath)).mode! & 0o777, 0o600);
  const first = as(it.url, { token: (await Deno.readTextFile(tokenPath)).trim() });
  await first.who();
  await Deno.writeTextFile(tokenPath, token);
  await passes(() => as(it.url).who());
  await assert.rejects(first.who(), { code: "unauthenticated" });
});

Deno.test("a client whose token is cached still cancels its call by disconnecting", async () => {
  await using it = await openShop();
  await as(it.url).who();
  const gone = new AbortController();
  const answer = fetch(`${it.url}/wait`, { method: "POST", headers, signal: gone.signal });
  await it.begun;
  gone.abort();
  await assert.rejects(answer, { name: "AbortError" });
  await it.cancelled;
});

Deno.test("a JWT counts if its issuer signed it for this audience and it has not expired", async () => {
  const [own, foreign] = await Promise.all([generateKeyPair("ES256"), generateKeyPair("ES256")]);
  const keys = [await exportJWK(own.publicKey)];
  let status = 500;
  await using issuer = Deno.serve(
    { hostname: "127.0.0.1", port: 0, onListen() {} },
    () => status === 200 ? Response.json({ keys }) : new Response(null, { status }),
  );
  const jwksUrl = `http://127.0.0.1:${issuer.addr.port}`;
  await using it = await openShop({
    jwt: { issuer: "id", audience: "shop", jwksUrl, claims: ["role"] },
  });
  const good = { iss: "id", aud: "shop", sub: "ada", role: "buyer", exp: Date.now() / 1000 + 600 };
  const signed = (changed: object, key = own.privateKey) =>
    new SignJWT({ ...good, ...changed }).setProtectedHeader({ alg: "ES256" }).sign(key);
  const who = async (jwt: string | Promise<string>) => await as(it.url, { token: await jwt }).who();
  await assert.rejects(who(signed({})), { code: "unavailable" });
  status = 200;
  assert.deepEqual(await who(signed({})), { client: "jwt:ada", "client.role": "buyer" });
  for (
    const bad of [
      ...[{ iss: "x" }, { aud: "x" }, { exp: 1 }, { exp: undefined }, { sub: undefined }].map((
        it,
      ) => signed(it)),
      signed({ sub: { id: 1 } }),
      signed({ sub: "" }),
      signed({}, foreign.privateKey),
      new SignJWT(good).setProtectedHeader({ alg: "HS256" }).sign(new Uint8Array(32)),
      new UnsecuredJWT(good).encode(),
      "a.b.c",
    ]
  ) await assert.rejects(who(bad), { code: "unauthenticated" });
});

Deno.test("a function of one's own says who calls; one that fails lets nobody in and tells nothing", async () => {
  await using it = await openShop();
  const using = it.gateway.use(({ headers }) => {
    if (headers.get("x-key") === "odd") throw new Error("the database's password is wrong");
    return headers.get("x-key") === "good" ? { name: "ada" } : undefined;
  });
  const who = (key: string) => as(it.url, { headers: { "x-key": key } }).who();
  assert.deepEqual(await who("good"), { client: "ada" });
  await assert.rejects(who("bad"), { code: "unauthenticated" });
  await assert.rejects(who("odd"), { code: "internal", message: /^(?!.*password)/ });
  using[Symbol.dispose]();
  await assert.rejects(who("good"), { code: "unauthenticated" });
});

Deno.test("a page of another site, or one whose name was rebound, reaches no handler", async () => {
  const origin = "https://shop.example";
  await using it = await openShop({ anonymous: ["shop"], origins: [origin] });
  const from = async (origin: string, method: string, more = {}) => {
    const response = await fetch(`${it.url}/who`, { method, headers: { origin, ...more } });
    await response.text();
    return [response.status, response.headers.get("access-control-allow-origin")];
  };
  assert.deepEqual(await from(origin, "OPTIONS"), [204, origin]);
  assert.deepEqual(await from(origin, "POST"), [200, origin]);
  assert.deepEqual(await from(origin, "POST", { authorization: "Bearer x" }), [401, origin]);
  assert.deepEqual(await from("https://evil.example", "OPTIONS"), [403, null]);
  assert.deepEqual(await from("https://evil.example", "POST"), [403, null]);
  assert.match(
    await raw(it.url, "GET /services HTTP/1.1", "host: evil.example", "connection: close", "", ""),
    /421/,
  );
});

Deno.test("a cookie counts only if no foreign page caused the request", async () => {
  const origin = "https://shop.example";
  await using it = await openShop({ origins: [origin] });
  it.gateway.use(() => ({ name: "ann" }));
  const get = async (headers: Record<string, string>) => {
    const response = await fetch(it.url, { headers: { cookie: "user=ann", ...headers } });
    await response.text();
    return [response.status, response.headers.get("access-control-allow-credentials")];
  };
  const browser = { "user-agent": "Mozilla/5.0" };
  for (const credentials of [false, true]) {
    await it.change({ credentials });
    assert.deepEqual(await get({ origin }), [200, credentials ? "true" : null]);
    const expected: [Record<string, string>, number][] = [
      [{}, 200], // Not a browser.
      [{ "sec-fetch-site": "same-origin" }, 200],
      [{ "sec-fetch-site": "none" }, 200],
      [{ ...browser, referer: `${origin}/seats` }, 200],
      [{ ...browser, referer: `${it.gateway.address}/seats` }, 200],
      [{ "sec-fetch-site": "same-site" }, 403],
      [{ "sec-fetch-site": "cross-site", "referer": origin }, 403],
      [{ ...browser, referer: "https://shop.example.org/" }, 403],
      [browser, 403],
      [{ origin: "null" }, 403],
    ];
    for (const [headers, status] of expected) {
      assert.deepEqual(await get(headers), [status, null], JSON.stringify(headers));
    }
  }
});

Deno.test("a rate holds for each client, which behind a proxy is whom that names", async () => {
  await using it = await openShop({ anonymous: ["shop"], proxies: 1, rate: { perSecond: 0.01 } });
  const who = (chain: string) => as(it.url, { headers: { "x-forwarded-for": chain } }).who();
  await who("2001:db8::1");
  await assert.rejects(who("192.0.2.9, 2001:db8:0:0:5::2"), {
    code: "rate_limited",
    mayHaveRun: false,
  });
  assert.deepEqual(await who("192.0.2.9"), { client: "anonymous:192.0.2.9" });
  assert.equal(networkOf("::ffff:192.0.2.9"), "192.0.2.9");
});

Deno.test("an idempotency key belongs to its client", async () => {
  await using it = await openShop({ tokens: two }, undefined, true);
  const buy = (token: string) => as(it.url, { token }).buy(1, { idempotencyKey: "order-1" });
  assert.deepEqual([await buy(token), await buy(token), await buy(other)], [1, 1, 2]);
});

Deno.test("a slow body loses its place, and a large one is refused", async () => {
  await using it = await openShop({
    anonymous: ["shop"],
    maxCalls: 1,
    maxTimeout: 100,
    maxBodyBytes: 50_000,
  });
  const head = ["POST /services/shop/echo HTTP/1.1", "host: localhost", "mycnet-timeout: 1h"];
  for (
    const length of ["content-length: 10", "content-length: 40000", "transfer-encoding: chunked"]
  ) {
    assert.match(await raw(it.url, ...head, length, "", "1"), /504/, length);
  }
  // The same gateway goes on, so a place that was not given back would refuse these calls.
  const { started } = await it.change({ maxTimeout: patienceMs });
  assert.deepEqual(started, []);
  await assert.rejects(as(it.url).echo("x".repeat(50_000)), { code: "too_large" });
  assert.equal(await as(it.url).echo(1, { timeout: patienceMs }), 1);
});

Deno.test("of ten thousand streams of one client its share is opened, and others still call", async () => {
  await using it = await openShop({ tokens: two, maxCalls: 200, rate: { perSecond: 1e6 } });
  const open: Response[] = [];
  await Promise.all(Array.from({ length: 50 }, async () => {
    for (let made = 0; made < 200; made++) {
      const response = await fetch(`${it.url}/follow`, { method: "POST", headers });
      if (response.ok) open.push(response);
      else assert.equal((await response.json()).code, "overloaded");
    }
  }));
  assert.equal(open.length, 100);
  assert.equal(await as(it.url, { token: other }).echo(1), 1);
  await Promise.all(open.map(({ body }) => body!.cancel()));
  await passes(() => as(it.url).echo(1));
});

Deno.test("the gateway speaks TLS, and takes a renewed certificate over once its key is there too", async () => {
  await using folder = await tempFolder();
  const issue = async (name: string) => {
    const [certPath, keyPath] = [`${folder.path}/${name}.pem`, `${folder.path}/${name}.key`];
    const args = `req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=${name}
      -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE`.split(/\s+/);
    await new Deno.Command("openssl", { args: [...args, "-out", certPath, "-keyout", keyPath] })
      .output();
    return { tls: { certPath, keyPath }, cert: await Deno.readTextFile(certPath) };
  };
  const [first, second] = [await issue("first"), await issue("second")];
  await using it = await openShop({ tls: first.tls });
  const trusting = async (cert: string) => {
    using client = Deno.createHttpClient({ caCerts: [cert] });
    await as(it.url, { token, fetch: (url, init) => fetch(url, { ...init, client }) }).echo(1);
  };
  await assert.rejects(trusting(second.cert), { code: "unreachable" });
  await Deno.copyFile(second.tls.certPath, first.tls.certPath);
  await passes(() =>
    assert.match(it.front.health().reasons.join(), /key does not match the certificate/)
  );
  await trusting(first.cert);
  const port = Number(new URL(it.url).port);
  using stalled = await Deno.connectTls({ hostname: "127.0.0.1", port, caCerts: [first.cert] });
  await stalled.write(
    new TextEncoder().encode("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 99999\r\n\r\n1"),
  );
  await stalled.read(new Uint8Array(1000));
  await Deno.copyFile(second.tls.keyPath, first.tls.keyPath);
  await passes(() => trusting(second.cert));
  const third = await issue("third");
  assert.deepEqual((await it.change({ tls: third.tls })).stopped, []);
  await passes(() => trusting(third.cert));
  await it.front.stop(); // Though the server of the first certificate cannot end.
});

/** Opens a stream. `rest` is all that it says, up to its end. */
async function follow(url: string, headers: HeadersInit) {
  const signal = AbortSignal.timeout(30_000);
  const response = await fetch(`${url}/follow`, { method: "POST", headers, signal });
  assert.equal(response.status, 200);
  return { rest: response.text().catch(String) };
}

Deno.test("a stream ends when its client may no longer open it, and those of others stay", async () => {
  const { publicKey, privateKey } = await generateKeyPair("ES256");
  const jwt = { issuer: "id", audience: "shop", keys: [await exportJWK(publicKey)] };
  const signed = async (seconds: number) => {
    const claims = { iss: "id", aud: "shop", sub: "ada", exp: Date.now() / 1000 + seconds };
    const text = await new SignJWT(claims).setProtectedHeader({ alg: "ES256" }).sign(privateKey);
    return { authorization: `Bearer ${text}` };
  };
  await using it = await openShop({ tokens: two, jwt, anonymous: ["shop"] });
  const own = it.gateway.use(({ headers }) => headers.has("x-key") ? { name: "ada" } : undefined);
  const kept = [await follow(it.url, headers), await follow(it.url, await signed(600))];
  const ended = [
    await follow(it.url, await signed(-25)), // Clocks may differ by 30 s.
    await follow(it.url, { authorization: `Bearer ${other}` }),
    await follow(it.url, { "x-key": "good" }),
    await follow(it.url, {}),
  ];
  own[Symbol.dispose]();
  await it.change({ tokens: { ...two, bar: { token: `${other}-next` } }, anonymous: ["shop/who"] });
  for (const { rest } of ended) assert.match(await rest, /event: error\n.*unauthenticated/);
  await it.change({ tokens: { till: { token, services: [] } }, jwt: { ...jwt, services: [] } });
  for (const { rest } of kept) assert.match(await rest, /event: error\n.*permission_denied/);
});

Deno.test("silent connections beyond the limit cost no stream, no other address and no newcomer", async () => {
  await using it = await openShop({ maxConnections: 6, anonymous: ["shop"] });
  using sockets = new DisposableStack();
  const from = async (localAddress: string) => {
    const socket = connect({ host: "127.0.0.1", port: Number(new URL(it.url).port), localAddress });
    sockets.defer(() => socket.destroy());
    await once(socket.on("error", () => {}).resume(), "connect");
    return socket;
  };
  const { rest } = await follow(it.url, headers);
  const all = [await from("127.0.0.2")];
  while (all.length <= 20) all.push(await from("127.0.0.1"));
  const open = () => all.flatMap((it, at) => it.closed ? [] : at);
  await passes(() => assert.deepEqual(open(), [0, 17, 18, 19, 20]));
  all[0].write("POST /services/shop/who HTTP/1.1\r\nhost: localhost\r\ncontent-length: 0\r\n\r\n");
  let answer = "";
  all[0].on("data", (bytes) => answer += bytes);
  await passes(() => assert.match(answer, /anonymous:127\.0\.0\.2/));
  assert.equal(await as(it.url).echo(1), 1);
  assert.equal(await Promise.race([rest, "goes on"]), "goes on");
  await it.front.stop();
  await rest;
});
