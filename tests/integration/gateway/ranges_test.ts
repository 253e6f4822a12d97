// Ranges and preconditions of downloads, with the service that the guide to files shows.
import { client } from "@mycnet/client";
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { pathToFileURL } from "node:url";
import { publicGateway } from "../../../core/contracts/gateway.ts";
import { createTestCluster } from "../../../testing.ts";
import { rootPath, tempFolder } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";
import { openArchive } from "./archive.ts";

const id = "0199c82c-c000-7000-8000-000000000000";

/** Serves the guide's first example on one node, behind the gateway of another. */
async function openPhotos(content: BodyInit) {
  const owned = new AsyncDisposableStack();
  const { path } = owned.use(await tempFolder());
  const guide = await Deno.readTextFile(`${rootPath}docs/guides/files.md`);
  const [, example] = /```ts\n([^]*?)```/.exec(guide);
  await Deno.writeTextFile(`${path}/example.ts`, `${example}export { photos, servePhotos };`);
  const { photos, servePhotos } = await import(pathToFileURL(`${path}/example.ts`).href);
  const config = { bindAddress: "127.0.0.1:0", services: ["photos"], drainTimeout: 1 };
  const { nodes: [front, back] } = owned.use(
    await createTestCluster(2, {
      node: (at) => ({ plugins: { raft: false, "public-gateway": at === 0 && config } }),
    }),
  );
  const folder = `${path}/photos`;
  await Deno.mkdir(folder);
  servePhotos(back, folder);
  const gateway = front.get(publicGateway);
  gateway.use(() => ({ name: "ada", claims: { role: "editor" } }));
  const url = `${gateway.address}/services/photos`;
  const store = async (body) => {
    const response = await fetch(`${url}/store?id=${id}`, { method: "PUT", body });
    assert.equal(await response.text(), "null\n");
  };
  await store(content);
  const get = async (headers = {}, method = "GET") => {
    const response = await fetch(`${url}/read?id=${id}`, { method, headers });
    return { status: response.status, headers: response.headers, text: await response.text() };
  };
  const dispose = () => owned.disposeAsync();
  return { front, photos, folder, url, store, get, [Symbol.asyncDispose]: dispose };
}

Deno.test("a download answers one range, and sends the whole file for any other", async () => {
  await using it = await openPhotos("0123456789");
  const { headers: whole } = await it.get();
  assert.equal(whole.get("accept-ranges"), "bytes");
  const etag = whole.get("etag");
  const parts = [
    [{ range: "bytes=0-0" }, "0", "0-0"],
    [{ range: "bytes=0-" }, "0123456789", "0-9"],
    [{ range: "Bytes=2-4" }, "234", "2-4"],
    [{ range: "bytes=7-" }, "789", "7-9"],
    [{ range: `bytes=7-${"9".repeat(30)}` }, "789", "7-9"],
    [{ range: "bytes=-2" }, "89", "8-9"],
    [{ range: "bytes=-20" }, "0123456789", "0-9"],
    [{ "range": "bytes=7-", "if-range": etag }, "789", "7-9"],
  ];
  for (const [asked, part, range] of parts) {
    const { status, headers, text } = await it.get(asked);
    assert.deepEqual(
      [status, text, headers.get("content-range"), headers.get("content-length")],
      [206, part, `bytes ${range}/10`, `${part.length}`],
    );
  }
  const ignored = [
    ...["bytes=0-1,4-5", "bytes=5-2", "bytes=-", "lines=1-2"].map((range) => ({ range })),
    ...['"old"', `W/${etag}`, "Sat, 29 Oct 1994 19:43:31 GMT", "x".repeat(9000)]
      .map((validator) => ({ "range": "bytes=7-", "if-range": validator })),
  ];
  for (const asked of ignored) {
    const { status, text } = await it.get(asked);
    assert.deepEqual([status, text], [200, "0123456789"], asked.range);
  }
  for (const range of ["bytes=10-", "bytes=-0", `bytes=${"9".repeat(30)}-`]) {
    const { status, headers } = await it.get({ range });
    assert.deepEqual([status, headers.get("content-range")], [416, "bytes */10"]);
  }
  const head = await it.get({ range: "bytes=7-" }, "HEAD");
  assert.deepEqual([head.status, head.headers.get("content-length")], [200, "10"]);
  const chunks = await Array.fromAsync(it.front.client(it.photos).read({ id }));
  assert.equal(await new Blob(chunks).text(), "0123456789");
  await it.store("");
  const empty = await it.get({ range: "bytes=0-" });
  assert.deepEqual([empty.status, empty.text], [200, ""]);
});

Deno.test("a download obeys its preconditions", async () => {
  await using it = await openPhotos("0123456789");
  const etag = (await it.get()).headers.get("etag");
  const cases = [
    [{ "if-none-match": `"other", W/${etag}` }, 304],
    [{ "if-none-match": "*", "range": "bytes=99-" }, 304],
    [{ "if-none-match": '"other"' }, 200],
    [{ "if-match": `"other", ${etag}`, "range": "bytes=1-" }, 206],
    [{ "if-match": "*" }, 200],
    [{ "if-match": `W/${etag}` }, 412],
    [{ "if-match": '"other"', "if-none-match": etag }, 412],
  ];
  for (const [asked, status] of cases) {
    assert.equal((await it.get(asked)).status, status, JSON.stringify(asked));
  }
});

Deno.test("a handler that does not offer ranges sends the whole file", async () => {
  await using it = await openArchive();
  it.stored.set("a", new Blob(["text"]));
  const response = await fetch(`${it.url}/read?name=a`, { headers: { range: "bytes=2-" } });
  assert.deepEqual([response.status, await response.text()], [200, "text"]);
});

Deno.test("the client resumes a broken download, unless the file has changed", async () => {
  const content = new Uint8Array(randomBytes(500_000));
  await using it = await openPhotos(content);
  let beforeBreak = () => {};
  const starts = [];
  // Each response breaks after 200,000 bytes.
  const breaking = async (url, init) => {
    starts.push(init.headers.get("range"));
    const response = await fetch(url, init);
    const bytes = await response.bytes();
    async function* body() {
      yield bytes.slice(0, 200_000);
      if (bytes.length <= 200_000) return;
      await beforeBreak();
      throw new TypeError("the network is down");
    }
    return new Response(ReadableStream.from(body()), response);
  };
  const read = (options) =>
    client(it.url, { fetch: breaking }).read({ id }, { as: "blob", ...options });
  assert.deepEqual(await (await read()).bytes(), content);
  assert.deepEqual(starts, [null, "bytes=200000-", "bytes=400000-"]);
  await assert.rejects(read({ resume: false }), { code: "unreachable" });
  beforeBreak = () => it.store(content.subarray(1));
  await assert.rejects(read(), { code: "conflict" });
});

Deno.test("the guide's service keeps the old file when a replacement breaks off", async () => {
  await using it = await openPhotos("old");
  const { hostname, port, host } = new URL(it.url);
  const sizes = () =>
    [...Deno.readDirSync(it.folder)].map(({ name }) => Deno.statSync(`${it.folder}/${name}`).size);
  const names = () => [...Deno.readDirSync(it.folder)].map(({ name }) => name);
  for (const framing of ["content-length: 99\r\n\r\n", "transfer-encoding: chunked\r\n\r\n5\r\n"]) {
    const connection = await Deno.connect({ hostname, port: Number(port) });
    const head = `PUT /services/photos/store?id=${id} HTTP/1.1\r\nhost: ${host}\r\n`;
    await connection.write(new TextEncoder().encode(`${head}${framing}newer`));
    await waitFor("the first bytes on disk", sizes, (all) => all.includes(5));
    connection.close();
    await waitFor("the partial file to go", names, (all) => all.length === 1);
    assert.equal((await it.get()).text, "old");
  }
});
