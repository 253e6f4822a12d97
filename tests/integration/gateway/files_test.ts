// Files as raw bodies, over real connections.
import { client } from "@mycnet/client";
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { waitFor } from "../../harness/wait.ts";
import { archive, openArchive, signedIn, token } from "./archive.ts";

const content = new Uint8Array(randomBytes(3 * 1024 * 1024));

async function problemOf(answer: Promise<Response>): Promise<string> {
  const response = await answer;
  const { code, detail } = await response.json();
  return `${response.status} ${code} ${detail}`;
}

Deno.test("a file goes in by PUT or POST, and out by a link", async () => {
  await using it = await openArchive();
  const name = 'größe "1".txt';
  const query = new URLSearchParams({ name });
  for (const method of ["PUT", "POST"]) {
    const stored = await fetch(`${it.url}/store?${query}`, {
      method,
      headers: signedIn,
      body: content,
    });
    assert.equal(await stored.json(), content.length);
  }
  const response = await fetch(`${it.url}/read?${query}`, { headers: { accept: "image/*" } });
  assert.deepEqual(await response.bytes(), content);
  const { date: _date, "mycnet-request-id": _id, vary: _vary, ...headers } = Object.fromEntries(
    response.headers,
  );
  assert.deepEqual(headers, {
    "cache-control": "private, no-store, no-transform",
    "content-disposition":
      `attachment; filename="gr__e _1_.txt"; filename*=UTF-8''gr%C3%B6%C3%9Fe%20%221%22.txt`,
    "content-length": `${content.length}`,
    "content-security-policy": "sandbox",
    "content-type": "text/plain",
    "x-accel-buffering": "no",
    "x-content-type-options": "nosniff",
  });
  const head = await fetch(`${it.url}/read?${query}&copies=2`, { method: "HEAD" });
  assert.equal(head.headers.get("content-length"), `${2 * content.length}`);
  // A node's own caller gets only bytes.
  const chunks = await Array.fromAsync(it.front.client(archive).read({ name }));
  assert.deepEqual(await new Blob(chunks).bytes(), content);
});

Deno.test("the client sends a Blob or a byte stream, and gets either", async () => {
  await using it = await openArchive();
  const types = [];
  const send = (url, init) => (types.push(init.headers.get("content-type")), fetch(url, init));
  const { store, read, take } = client<typeof archive>(it.url, { token, fetch: send });
  const file = new Blob([content]);
  assert.equal(await store({ name: "blob" }, file), content.length);
  assert.equal(await store({ name: "stream" }, file.stream()), content.length);
  assert.equal(await store({ name: "empty" }, new Blob()), 0);
  assert.deepEqual(new Set(types), new Set(["application/octet-stream"]));
  const blob = await read({ name: "blob" }, { as: "blob" });
  assert.deepEqual([blob.type, await blob.bytes()], ["text/plain", content]);
  const stream = await read({ name: "stream" }, { as: "stream" });
  assert.deepEqual(await new Response(stream).bytes(), content);
  assert.equal((await take("empty", { as: "blob" })).size, 0);
  await assert.rejects(read({ name: "none" }, { as: "blob" }), { errorName: "missing" });
});

Deno.test("a request for a file is checked like any call", async () => {
  await using it = await openArchive();
  const form = new FormData();
  form.set("file", new Blob(["text"]));
  const put = { method: "PUT", body: "text" };
  const cases = [
    ["read?name=secret", {}, /^403 permission_denied/],
    ["read?name=none", {}, /^404 application/],
    ["read?name=a&name=b", {}, /^400 .* name: must be given only once/],
    ["read?name=a&copies=two", {}, /^400 .* copies: is not valid JSON/],
    ["read?name=a&mycnet-input=1", {}, /^400 .* must be alone/],
    ["take?input=a", {}, /^405 .* use POST/],
    ["size?name=a", put, /^405 .* use POST/],
    ["store?name=secret", put, /^403 permission_denied/],
    ["store", put, /^400 .* name/],
    ["store?name=a", { ...put, headers: {} }, /^401/],
    ["store?name=a", { method: "POST", body: form }, /^415 .* multipart/],
  ];
  for (const [path, init, expected] of cases) {
    assert.match(
      await problemOf(fetch(`${it.url}/${path}`, { headers: signedIn, ...init })),
      expected,
    );
  }
  assert.equal(it.stored.size, 0);
});

Deno.test("an upload is refused if a header changes what its body means", async () => {
  await using it = await openArchive();
  const cases = [
    ["content-range", "bytes 6-10/11", 400],
    ["content-encoding", "gzip", 415],
    ["content-encoding", "identity, br", 415],
    ["if-none-match", "*", 400],
    ["if-match", '"v1"', 400],
    ["if-unmodified-since", "Sat, 29 Oct 1994 19:43:31 GMT", 400],
    ["content-type", "multipart/byteranges; boundary=x", 415],
  ];
  const requests = [
    { method: "PUT", type: "text/plain", body: "world" },
    { method: "POST", type: "text/plain", body: "world" },
    { method: "POST", type: "application/x-ndjson", body: '{"name":"a"}\n{"$bytes":"aGk="}' },
  ];
  for (const [name, value, status] of cases) {
    for (const { method, type, body } of requests) {
      const headers = { ...signedIn, "content-type": type, [name]: value };
      const response = await fetch(`${it.url}/store?name=a`, { method, headers, body });
      const { detail, mayHaveRun } = await response.json();
      assert.deepEqual([response.status, mayHaveRun], [status, false], name);
      assert.ok(detail.startsWith(name), detail);
      const accepted = name === "content-encoding" ? "identity" : null;
      assert.equal(response.headers.get("accept-encoding"), accepted);
    }
  }
  assert.equal(it.stored.size, 0);
  const headers = { ...signedIn, "content-encoding": "Identity", "content-language": "en" };
  const plain = await fetch(`${it.url}/store?name=a`, { method: "PUT", headers, body: "text" });
  assert.equal(await plain.json(), 4);
});

Deno.test("an upload with a transfer coding besides chunked is refused", async () => {
  await using it = await openArchive();
  const { hostname, port, host } = new URL(it.url);
  using connection = await Deno.connect({ hostname, port: Number(port) });
  await connection.write(new TextEncoder().encode(
    `PUT /services/archive/store?name=a HTTP/1.1\r\nhost: ${host}\r\nconnection: close\r\n` +
      `authorization: ${signedIn.authorization}\r\ntransfer-encoding: gzip, chunked\r\n\r\n` +
      "4\r\ntext\r\n0\r\n\r\n",
  ));
  assert.match(await new Response(connection.readable).text(), /^HTTP\/1.1 (400|501)/);
  assert.equal(it.stored.size, 0);
});

Deno.test("a foreign page's image is anonymous, whatever cookie it has", async () => {
  for (const credentials of [false, true]) {
    await using it = await openArchive({ origins: ["https://shop.example"], credentials });
    it.stored.set("a", new Blob(["text"]));
    let authenticated = 0;
    it.gateway.use(() => (authenticated++, { name: "ann" }));
    const headers = { "sec-fetch-site": "same-site", "cookie": "user=ann" };
    assert.equal(await (await fetch(`${it.url}/read?name=a`, { headers })).text(), "text");
    for (const [method, path] of [["GET", "faulty?input=short"], ["POST", "read"]]) {
      const refused = await problemOf(fetch(`${it.url}/${path}`, { method, headers }));
      assert.match(refused, /^403 .* must have an Origin header/);
    }
    assert.equal(authenticated, 0);
  }
});

Deno.test("a download that fails, or has another length, never looks complete", async () => {
  await using it = await openArchive();
  const { faulty } = client<typeof archive>(it.url, { token, attempts: 1 });
  for (const fault of ["short", "long", "throws"] as const) {
    await assert.rejects(faulty(fault, { as: "blob" }), { name: "CallError", mayHaveRun: true });
    const link = fetch(`${it.url}/faulty?input=${fault}`, { headers: signedIn });
    await assert.rejects(link.then((response) => response.bytes()));
  }
});

Deno.test("HEAD declares no length that the handler has not described", async () => {
  await using it = await openArchive();
  const head = await fetch(`${it.url}/faulty?input=throws`, { method: "HEAD", headers: signedIn });
  assert.deepEqual([head.status, head.headers.get("content-length")], [200, null]);
});

Deno.test("a download that is left frees its slot", async () => {
  await using it = await openArchive({ maxCalls: 2 });
  it.stored.set("large", new Blob([content]));
  for (let left = 0; left < 3; left++) {
    const open = async () => {
      const response = await fetch(`${it.url}/read?name=large&copies=100000`);
      await response.body.cancel();
      return response.status;
    };
    await waitFor("a free slot", open, (status) => status === 200);
  }
});

Deno.test("the origins of apps and extensions can be listed, but no wildcard", async () => {
  const origins = ["capacitor://localhost", "tauri://localhost", "chrome-extension://abcdefgh"];
  await using it = await openArchive({ origins });
  for (const origin of origins) {
    const { headers } = await fetch(`${it.url}/store`, { method: "OPTIONS", headers: { origin } });
    assert.equal(headers.get("access-control-allow-origin"), origin);
    assert.match(headers.get("access-control-allow-methods"), /PUT/);
  }
  for (const origin of ["null", "file://", "chrome-extension://*", "tauri://localhost/"]) {
    const reload = it.front.reconfigure({ plugins: { "public-gateway": { origins: [origin] } } });
    await assert.rejects(reload, /must be an origin/);
  }
});
