import { Validator } from "@seriousme/openapi-schema-validator";
import assert from "node:assert/strict";
import { maxListeners } from "../../../plugins/operations/admin/events.ts";
import { admin } from "../../../core/contracts/admin.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { waitFor } from "../../harness/wait.ts";
import { bearer, lab, seen, serveOrders, token } from "./fixture.ts";

const cluster = "/api/v1/cluster";
const action = `POST ${cluster}/nodes/node-1/actions`;
const harmless = { do: "logLevel", level: "info" };

/** Reads a stream until it has said something, and leaves. */
async function heard({ body }: Response, pattern: RegExp): Promise<string> {
  let text = "";
  for await (const chunk of body!) {
    if (pattern.test(text += new TextDecoder().decode(chunk))) return text;
  }
  throw new Error(`it ended without ${pattern}: ${text}`);
}

/** The status line that bytes on a socket get. */
async function raw(address: string, lines: readonly string[]): Promise<string> {
  using socket = await Deno.connect({ port: Number(new URL(address).port) });
  await socket.write(new TextEncoder().encode(lines.join("\r\n")));
  const bytes = new Uint8Array(12);
  await socket.read(bytes);
  return new TextDecoder().decode(bytes);
}

clusterTest(
  "the OpenAPI document is valid, and a reader is refused all that it says takes more",
  async () => {
    await using it = await lab(1);
    await using _serving = serveOrders(it.cluster.nodes[0]);
    const { body: document } = await it.ask("/openapi.json", bearer(it.viewer));
    assert.deepEqual(await new Validator().validate(structuredClone(document)), { valid: true });
    assert.equal(document.components.schemas["orders.place.input"].properties.count.minimum, 1);
    const queryOf = (path: string, method = "get") =>
      (document.paths[`/api/v1/${path}`][method].parameters ?? [])
        .filter((parameter) => parameter.in === "query").map(({ name }) => name);
    assert.deepEqual(queryOf("services/{name}/route"), ["affinity", "method", "call"]);
    assert.deepEqual(queryOf("spores/explain"), ["subject"]);
    assert.deepEqual(queryOf("coordination/state/recover", "post"), ["wait"]);
    const refused = [];
    for (const [path, methods] of Object.entries<object>(document.paths)) {
      for (const [method, { security }] of Object.entries(methods)) {
        if (security.length === 0) continue;
        const what = `${method.toUpperCase()} ${path.replace(/\{\w+\}/g, "node-1")}`;
        const { status, body } = await it.send(what, bearer(it.viewer));
        await body?.cancel();
        assert.equal(status === 401 || status === 403, security[0].token[0] === "operate", what);
        if (status === 403) refused.push(what);
      }
    }
    assert.ok(refused.includes("GET /api/v1/coordination/state") && refused.includes(action));
    assert.equal((await it.ask("/api/v1/coordination/unlisted", bearer(it.viewer))).status, 403);
  },
);

clusterTest(
  "answers have ids and tags, nodes come in pages, events go on after the last",
  async () => {
    await using it = await lab(3);
    const first = await it.ask(`${cluster}/nodes?limit=2`, {
      ...bearer(token),
      "x-request-id": "r1",
    });
    assert.equal(first.headers.get("x-request-id"), "r1");
    const { nodes, next } = (await it.ask(first.body.next)).body;
    assert.deepEqual([first.body.nodes.length, nodes[0].id, next], [2, "node-3", undefined]);
    assert.equal((await it.ask(`${cluster}/nodes?limit=0`)).body.errors[0].field, "limit");
    const plugins = `${cluster}/nodes/node-2/plugins`;
    const tag = (await it.ask(plugins)).headers.get("etag")!;
    assert.equal((await it.ask(plugins, { ...bearer(token), "if-none-match": tag })).status, 304);

    await seen(it.cluster.nodes[0], ({ nodes }) => nodes.every((it) => it.own));
    const { events } = (await it.ask(`${cluster}/events`)).body;
    await it.ask(`POST ${cluster}/nodes/node-3/actions`, bearer(token), harmless);
    const resumed = { ...bearer(token), "last-event-id": events.at(-2).id };
    const text = await heard(
      await it.send(`${cluster}/events?follow=true`, resumed),
      /admin at node-1/,
    );
    assert.ok(text.startsWith(`id: ${events.at(-1).id}\n`), text);
  },
);

clusterTest("a code signs one browser in, and no other site can use its cookie", async () => {
  await using it = await lab(1);
  const origin = it.address;
  const { code } = (await it.ask("POST /api/v1/session/code")).body;
  const signIn = (origin: string) =>
    it.ask("POST /api/v1/session", { origin, "mycnet-code": code });
  assert.equal((await signIn("http://evil.example")).status, 403);
  const set = (await signIn(origin)).headers.get("set-cookie")!;
  assert.match(set, /; HttpOnly; SameSite=Strict/);
  assert.equal((await signIn(origin)).status, 401);
  const [cookie] = set.split(";");
  assert.equal((await it.ask(action, { cookie, origin }, harmless)).status, 202);
  assert.equal((await it.ask(action, { cookie }, harmless)).status, 403);
  for (const origin of ["http://evil.example", "http://127.0.0.1:1", "null"]) {
    assert.equal((await it.ask(action, { cookie, origin }, harmless)).status, 403, origin);
  }
  assert.equal((await it.ask(cluster, { cookie, "sec-fetch-site": "same-site" })).status, 403);
  assert.equal((await it.ask("POST /api/v1/session/code", { cookie, origin })).status, 401);
  for (const path of ["/", cluster, "/api/v1/session"]) {
    const rebound = [`GET ${path} HTTP/1.1`, "host: evil.example", `cookie: ${cookie}`, "", ""];
    assert.equal(await raw(origin, rebound), "HTTP/1.1 421");
  }
});

clusterTest("a token that is rotated takes its cookies and streams along", async () => {
  await using it = await lab(1);
  const origin = it.address;
  const { body } = await it.ask("POST /api/v1/session/code", bearer(it.viewer), {
    scope: "operate",
  });
  const { headers } = await it.ask("POST /api/v1/session", { origin, "mycnet-code": body.code });
  const [cookie] = headers.get("set-cookie")!.split(";");
  assert.equal((await it.ask(action, { cookie, origin }, harmless)).status, 403);
  assert.equal(
    (await it.ask(cluster, { cookie: cookie.replace(".read.", ".operate.") })).status,
    401,
  );
  const stream = await it.send(`${cluster}/watch`, { cookie });
  const next = "another-token-0123456789";
  await Deno.writeTextFile(it.tokenPath, next);
  await heard(stream, /event: error\n.*unauthenticated/);
  await waitFor("the new token", async () => (await it.ask(cluster, bearer(next))).status === 200);
  assert.equal((await it.ask(cluster, bearer(it.viewer))).status, 401);
});

clusterTest(
  "slow bodies, floods and ten thousand streams are refused, and others are served",
  async () => {
    await using it = await lab(1, { bodyTimeout: 50, rate: { perSecond: 0.001, burst: 9000 } });
    const slow = [`${action} HTTP/1.1`, "host: localhost", `authorization: Bearer ${token}`];
    assert.equal(await raw(it.address, [...slow, "content-length: 99", "", "{"]), "HTTP/1.1 400");
    assert.equal(
      await raw(it.address, [...slow, "content-length: 9999999", "", "{"]),
      "HTTP/1.1 413",
    );
    const { fetch } = it.cluster.nodes[0].get(admin);
    const open: Response[] = [];
    const refused: Record<string, number> = { overloaded: 0, rate_limited: 0 };
    for (let i = 0; i < 10_000; i++) {
      const answer = await fetch(
        new Request(`${it.address}${cluster}/watch`, { headers: bearer(it.viewer) }),
      );
      if (answer.ok) open.push(answer);
      else refused[(await answer.json()).code]++;
    }
    assert.deepEqual(refused, { overloaded: 9000 - maxListeners, rate_limited: 1000 });
    await heard(await it.send(`${cluster}/watch`), /node-1/);
    for (const { body } of open) await body!.cancel();
  },
);

clusterTest("no other method than POST drains a node", async () => {
  await using it = await lab(1);
  for (const method of ["HEAD", "DELETE", "OPTIONS"]) {
    const { status, body } = await it.send(`${method} /api/v1/network/upkeep/drain`, bearer(token));
    await body?.cancel();
    // HEAD is answered like GET, which asks for the report of a node named "drain".
    assert.equal(status, method === "HEAD" ? 404 : 405, method);
  }
  const { self, nodes } = await (await it.send("GET /api/v1/network/upkeep", bearer(token))).json();
  assert.equal(nodes.find(({ id }: { id: string }) => id === self).state, "ready");
});
