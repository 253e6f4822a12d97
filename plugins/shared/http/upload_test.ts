import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { uploadOf } from "./upload.ts";

Deno.test("a chunked upload is read in pieces that keep Deno's buffer small", async () => {
  const sent = Array.from({ length: 8 }, (_, at) => new Uint8Array(140_000).fill(at));
  let received;
  await using server = Deno.serve({ hostname: "127.0.0.1", port: 0, onListen() {} }, async (it) => {
    received = await Array.fromAsync(uploadOf(it));
    return new Response();
  });
  const body = ReadableStream.from(sent);
  await (await fetch(`http://127.0.0.1:${server.addr.port}`, { method: "POST", body })).bytes();
  assert.ok(Buffer.concat(received).equals(Buffer.concat(sent)));
  assert.ok(received.every((it) => it.length <= 16 * 1024));
});

Deno.test("a missing body and one that is no byte stream are read too", async () => {
  assert.deepEqual(await Array.fromAsync(uploadOf(new Request("http://a"))), []);
  const body = ReadableStream.from([Uint8Array.of(1)]);
  const request = new Request("http://a", { method: "POST", body });
  assert.deepEqual(await Array.fromAsync(uploadOf(request)), [Uint8Array.of(1)]);
});
