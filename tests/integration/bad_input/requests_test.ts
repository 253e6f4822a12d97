/** Malformed HTTP requests are the client's fault, on the admin endpoint and on every gateway. */
import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { openShop, token as shopToken } from "../gateway/shop.ts";
import { savedForms } from "../../harness/text_encodings.ts";
import { bearer, lab, serveOrders, token } from "../admin/fixture.ts";

const deep = (inner: string): string => "[".repeat(10_000) + inner + "]".repeat(10_000);
const bodies: Readonly<Record<string, string | Uint8Array<ArrayBuffer>>> = {
  "empty": "",
  "truncated": '{"a":',
  "null": "null",
  "an array": "[]",
  "an empty object": "{}",
  "a string": '"a"',
  "deep": deep(""),
  "deep with a long number": deep("1234567890123456"),
  "deep in a field": `{"do":"config","key":"node.metadata","value":${deep("")}}`,
  "Latin-1": Buffer.from('"Zürich"', "latin1"),
};

/** Returns the status and the text of the response. */
async function send(url: string, init: RequestInit): Promise<[number, string]> {
  const response = await fetch(url, init);
  if (response.headers.get("content-type") !== "text/event-stream") {
    return [response.status, await response.text()];
  }
  await response.body?.cancel();
  return [response.status, ""];
}

const isInternal = ([status, text]: [number, string]): boolean =>
  status === 500 || text.includes('"code":"internal"');

/** Sends bytes that `fetch` would refuse to, and returns the status line. */
async function raw(url: string, request: string): Promise<string> {
  using connection = await Deno.connect({ hostname: "127.0.0.1", port: Number(new URL(url).port) });
  await connection.write(Buffer.from(request, "latin1"));
  const status = new Uint8Array(12);
  await connection.read(status).catch(() => {});
  return new TextDecoder().decode(status);
}

function malformedFraming(url: string, token: string): string[] {
  const { host, pathname } = new URL(url);
  const request = (target: string, host: string, rest = "content-length: 1\r\n\r\n1") =>
    `POST ${target} HTTP/1.1\r\nhost: ${host}\r\nauthorization: Bearer ${token}\r\n` +
    `content-type: application/json\r\n${rest}`;
  return [
    ...["[", "a b", "127.0.0.1:99999", "127.0.0.1:x", "\xfc", ""].map((it) =>
      request(pathname, it)
    ),
    ...["*", "//", "http://[/", `${pathname}?%`].map((it) => request(it, host)),
    "GET http://[/ HTTP/1.0\r\n\r\n",
    request(pathname, host, "transfer-encoding: chunked\r\n\r\n1\r\n[\r\nzz\r\n"),
  ];
}

Deno.test("no route of the admin endpoint answers a malformed request with 500", async () => {
  await using it = await lab(1, { rate: { perSecond: 10_000, burst: 10_000 } }, {
    plugins: { graphql: {}, swim: { bindAddress: "127.0.0.1:0", insecure: true } },
  });
  serveOrders(it.cluster.nodes[0]);
  const headers = { ...bearer(token), "content-type": "application/json" };
  const { paths } = (await it.ask("/openapi.json")).body;
  assert.ok(Object.keys(paths).length > 20);
  const failures: string[] = [];
  for (const [path, operations] of Object.entries<Record<string, object>>(paths)) {
    for (const [method, operation] of Object.entries(operations)) {
      const check = async (what: string, parameter: string, query: string, body?: BodyInit) => {
        const url = it.address + path.replaceAll(/\{\w+\}/g, parameter) + query;
        const answer = await send(url, { method: method.toUpperCase(), headers, body });
        if (isInternal(answer)) failures.push(`${method} ${path}: ${what}`);
      };
      if (path.includes("{")) await check("bad escape in the path", "%E4", "");
      if (method === "get") await check("bad escape in the query", "x", "?%E4=%&limit=x&after=%");
      if (!("requestBody" in operation)) continue;
      for (const [what, body] of Object.entries(bodies)) {
        // These are valid for operations whose fields are all optional, such as a restart.
        if (!what.includes("empty")) await check(what, "x", "", body);
      }
    }
  }
  const queries = [
    `{"query":"{__typename}","variables":{"a":${deep("")}}}`,
    `{"query":"${"{a".repeat(10_000)}${"}".repeat(10_000)}"}`,
    `{"query":"{a(b:${deep("")})}"}`,
  ];
  for (const body of [...Object.values(bodies), ...queries]) {
    const answer = await send(`${it.address}/graphql`, { method: "POST", headers, body });
    if (isInternal(answer)) failures.push(`graphql: ${body.slice(0, 30)}`);
  }
  for (const query of ["query=%E4", "query={__typename}&variables={", "query={a}&extensions=["]) {
    const answer = await send(`${it.address}/graphql?${query}`, { headers });
    if (isInternal(answer)) failures.push(`graphql: ${query}`);
  }
  for (const path of ["/services/orders/weigh", "/graphql"]) {
    for (const request of malformedFraming(it.address + path, token)) {
      if ((await raw(it.address, request)).endsWith("500")) failures.push(request);
    }
  }
  assert.deepEqual(failures, []);

  const body = Buffer.from('{"query":"{__typename}","variables":{"a":"ü"}}', "latin1");
  const [status, text] = await send(`${it.address}/graphql`, { method: "POST", headers, body });
  assert.equal(status, 400);
  assert.match(text, /not valid UTF-8/);
});

Deno.test("the public gateway decodes a body correctly or refuses it", async () => {
  await using it = await openShop();
  const post = (method: string, body: BodyInit, type = "application/json") =>
    send(`${it.url}/${method}`, {
      method: "POST",
      headers: { ...bearer(shopToken), "content-type": type },
      body,
    });
  const echoed = [200, '"Zürich"\n'];
  for (const save of Object.values(savedForms)) {
    assert.deepEqual(await post("echo", save('"Zürich"\n')), echoed);
  }
  assert.deepEqual(await post("echo", '"Zürich"', "application/json; charset=ISO-8859-1"), echoed);
  for (const [what, body] of Object.entries(bodies)) {
    const [status, text] = await post("buy", body);
    assert.equal(status, 400, what);
    if (what.startsWith("deep")) assert.match(text, /nested more than/);
    if (what === "Latin-1") assert.match(text, /not valid UTF-8/);
    const lines = Buffer.concat([Buffer.from("null\n1\n"), Buffer.from(body as string)]);
    const upload = await post("sum", lines, "application/x-ndjson");
    assert.ok(!isInternal(upload), what);
    if (what === "Latin-1") assert.match(upload[1], /not valid UTF-8/);
  }
  for (const request of malformedFraming(`${it.url}/echo`, shopToken)) {
    assert.doesNotMatch(await raw(it.url, request), /500/, request);
  }
});
