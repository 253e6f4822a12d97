import { client, isServiceError, queue, workflows } from "@mycnet/client";
import fc from "fast-check";
import assert from "node:assert/strict";
import { durationMs } from "../../../client/options.ts";
import { decode, encode } from "../../../client/wire.ts";
import { parseDuration } from "../../../core/kernel/config.ts";
import { fromJsonValue, parseJson, toJsonValue } from "../../../plugins/shared/http/json_values.ts";
import { Child, rootPath, startDeno, tempFolder } from "../../harness/processes.ts";
import { patienceMs, waitFor } from "../../harness/wait.ts";
import { openShop, type shop, token } from "./shop.ts";

Deno.test("a client calls, streams and uploads with the types of the definition", async () => {
  await using it = await openShop();
  const { buy, count, sum } = await Promise.resolve(
    client<typeof shop>(it.url, { token: () => token }),
  );
  assert.equal(await buy(2) satisfies number, 2);
  assert.deepEqual(await Array.fromAsync(count(3)) satisfies number[], [0, 1, 2]);
  assert.equal(await sum(undefined, [1, 2]), 3);
  assert.equal(await sum(undefined, count(5)), 10);
  await assert.rejects(
    buy(10),
    (error) => isServiceError<typeof shop>(error) && error.data.left === 9,
  );
  // @ts-expect-error: it takes a number.
  await assert.rejects(buy("2"), { code: "invalid_argument", mayHaveRun: false });
  await assert.rejects(Array.fromAsync(count(0.5)), { code: "invalid_argument" });
});

Deno.test("client and gateway read every value as the other wrote it", () => {
  const values = [
    fc.double(),
    fc.string(),
    fc.bigInt(),
    fc.uint8Array(),
    fc.date({ noInvalidDate: true }),
  ];
  const key = fc.constantFrom("a", "$bytes", "$plain", "$undefined", "constructor");
  fc.assert(
    fc.property(
      fc.anything({ values, key, withMap: true, withSet: true, maxDepth: 4 }),
      (value) => {
        assert.deepEqual(fromJsonValue(parseJson(encode(value)), "body", 2), value);
        assert.deepEqual(decode(JSON.stringify(toJsonValue(value, 2))), value);
      },
    ),
  );
});

Deno.test("a signal cancels the call at the server", async () => {
  await using it = await openShop();
  const abort = new AbortController();
  const waiting = client<typeof shop>(it.url, { token }).wait(undefined, {
    signal: abort.signal,
    timeout: 2 * patienceMs, // So the deadline cannot be what cancels the handler.
  });
  await it.begun;
  abort.abort();
  await assert.rejects(waiting, { code: "aborted" });
  await waitFor("the handler to be cancelled", () => it.cancelled, () => true);
});

Deno.test("leaving the loop ends the stream at the server", async () => {
  await using it = await openShop();
  for await (const _ of client<typeof shop>(it.url, { token }).follow()) break;
  await it.cancelled;
});

Deno.test("after a lost answer an idempotent call is made again, and no other", async () => {
  await using it = await openShop();
  let losses = 0;
  const { echo, buy } = client<typeof shop>(it.url, {
    token,
    async fetch(url, init) {
      const response = await fetch(url, init);
      if (losses-- <= 0) return response;
      await response.text();
      throw new TypeError("connection reset");
    },
  });
  losses = 2;
  assert.equal(await echo(1), 1);
  losses = 1;
  await assert.rejects(buy(1), { code: "unreachable", mayHaveRun: true });
  assert.equal(await buy(0), 1);
});

Deno.test("a call that was refused for the moment is made again when the gateway says", async () => {
  await using it = await openShop({ rate: { perSecond: 1 } });
  const statuses: number[] = [];
  const { buy } = client<typeof shop>(it.url, {
    token,
    attempts: 2, // So a retry that comes too early fails the call.
    async fetch(url, init) {
      const response = await fetch(url, init);
      if (init?.method === "POST") statuses.push(response.status);
      return response;
    },
  });
  assert.deepEqual((await Promise.all([buy(1), buy(1)])).sort(), [1, 2]);
  assert.deepEqual(statuses.sort(), [200, 200, 429]);
});

Deno.test("a stream that breaks off fails, wherever its bytes were cut", async () => {
  const bytes = new TextEncoder().encode(':\n\nevent: item\ndata: "é"\n\nevent: item\ndata: "');
  const body = ReadableStream.from(Array.from(bytes, (it) => Uint8Array.of(it)));
  const response = new Response(body, { headers: { "content-type": "text/event-stream" } });
  const { follow } = client<typeof shop>("", { fetch: () => Promise.resolve(response) });
  const items = follow()[Symbol.asyncIterator]();
  assert.equal((await items.next()).value, "é");
  await assert.rejects(items.next(), { code: "unreachable" });
});

Deno.test("a timeout is a duration as in the runtime", async () => {
  for (const text of ["100ms", "1.5s", "2m", "1h", "7d"]) {
    assert.equal(durationMs(text), parseDuration(text));
  }
  const silent = { token: () => new Promise<string>(() => {}), timeout: "10ms" };
  const late = { code: "deadline_exceeded" };
  const { who } = client<typeof shop>("", silent);
  await assert.rejects(who(), late);
  await assert.rejects(who(undefined, { timeout: "5 seconds" }), { code: "invalid_argument" });
  const fetch = () => Promise.resolve(Response.json({ state: "completed", result: 1 }));
  assert.equal(await queue("", { fetch }).result("id", { timeout: "1m" }), 1);
  assert.equal(await workflows("", { fetch })("id").result({ timeout: "1m" }), 1);
});

Deno.test("the timeout holds while a token does not come", async () => {
  const { who } = client<typeof shop>("", { token: () => new Promise(() => {}), timeout: 10 });
  await assert.rejects(who(), { code: "deadline_exceeded" });
});

Deno.test("the client is under 25 KiB, and works in Node", async () => {
  await using it = await openShop();
  await using folder = await tempFolder();
  const file = `${folder.path}/client.mjs`;
  await using bundler = startDeno([
    "bundle",
    "--minify",
    "--platform=browser",
    "-o",
    file,
    "client/mod.ts",
  ], { cwd: rootPath });
  assert.equal((await bundler.ended()).code, 0, bundler.stderr.join("\n"));
  assert.ok((await Deno.stat(file)).size < 25 * 1024);
  const script = `
    import { client } from "./client.mjs";
    const { echo, sum, count, follow, buy } = client("${it.url}", { token: "${token}" });
    for await (const _ of follow()) break;
    console.log(\`\${await echo(Uint8Array.of(0, 255))} \${await sum(undefined, count(5))}\`);
    console.log(await buy(10).catch((it) => it.errorName));`;
  await using node = new Child("node", ["--input-type=module", "-e", script], { cwd: folder.path });
  assert.equal((await node.ended()).code, 0, node.stderr.join("\n"));
  assert.deepEqual(node.stdout.slice(0, 2), ["0,255 10", "soldOut"]);
  await it.cancelled;
});

Deno.test("what cannot be sent is refused as such, and nothing else is sent in its place", async () => {
  const { echo, sum } = client<typeof shop>("", { fetch: () => assert.fail("it was sent") });
  const refusal = { name: "CallError", code: "invalid_argument", mayHaveRun: false };
  const odd = [new Blob(["a"]), new ArrayBuffer(1), Float32Array.of(1), new Date(NaN), () => {}];
  for (const value of odd) await assert.rejects(echo({ value }), refusal);
  await assert.rejects(sum(undefined, odd as never), { ...refusal, message: /Blob/ });
  await assert.rejects(echo(1, { idempotencyKey: "注文" }), refusal);
});

Deno.test("an upload whose source fails says so, and does not blame the network", async () => {
  await using it = await openShop();
  const cause = new Error("the disk is gone");
  async function* source() {
    yield 1;
    throw cause;
  }
  const { sum } = client<typeof shop>(it.url, { token });
  await assert.rejects(sum(undefined, source()), { code: "aborted", cause });
});

Deno.test("a timeout beyond what timers hold does not strike at once", async () => {
  await using it = await openShop();
  const { echo } = client<typeof shop>(it.url, { token });
  for (const timeout of [Infinity, 2 ** 31]) assert.equal(await echo(1, { timeout }), 1);
});

Deno.test("a stream is ended at the server while its next item is awaited, or before its first", async () => {
  for (const reads of [2, 0]) {
    await using it = await openShop();
    const items = client<typeof shop>(it.url, { token }).follow()[Symbol.asyncIterator]();
    const [first, second] = Array.from({ length: reads }, () => items.next());
    await Promise.all([first, it.begun]);
    await items.return!();
    await it.cancelled;
    if (second) assert.ok((await second).done);
  }
});

Deno.test("a page in place of an answer is named, and does not hide the failure before it", async () => {
  for (const status of [200, 502]) {
    const headers = { "content-type": "text/html" };
    const { buy } = client<typeof shop>("/shop", {
      fetch: (_, { method }) =>
        Promise.resolve(new Response("<html>", { status: method ? status : 404, headers })),
    });
    const message = `/shop is not a mycnet gateway: it responded ${status} with text/html`;
    await assert.rejects(buy(1), { message, mayHaveRun: true });
  }
});

Deno.test("a method is the same function each time, as the dependencies of a hook must be", () => {
  const it = client<typeof shop>("");
  assert.equal(it.buy, it.buy);
});
