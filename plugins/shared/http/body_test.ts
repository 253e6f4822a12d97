import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { chunksOf, uploadOf } from "./body.ts";

const { signal } = new AbortController();

Deno.test("uploadOf keeps Deno from reading far ahead of a chunked body", async () => {
  const sent = Array.from({ length: 8 }, (_, at) => new Uint8Array(20_000).fill(at));
  let received: Uint8Array[] = [];
  await using server = Deno.serve(
    { hostname: "127.0.0.1", port: 0, onListen() {} },
    async (it) => {
      received = await Array.fromAsync(chunksOf(uploadOf(it), signal));
      return new Response();
    },
  );
  const body = ReadableStream.from(sent);
  await (await fetch(`http://127.0.0.1:${server.addr.port}`, { method: "POST", body })).bytes();
  assert.ok(Buffer.concat(received).equals(Buffer.concat(sent)));
  assert.ok(received.every((it) => it.length <= 1024));
});

Deno.test("an upload that is no byte stream is read too", async () => {
  const body = ReadableStream.from([Uint8Array.of(1)]);
  const headers = { "transfer-encoding": "chunked" };
  const request = new Request("http://localhost", { method: "POST", headers, body });
  assert.deepEqual(await Array.fromAsync(uploadOf(request)), [Uint8Array.of(1)]);
});
