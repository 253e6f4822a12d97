import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { chunksOf } from "./body.ts";
import { uploadOf } from "./upload.ts";

const host = { barrier: () => new Promise<void>((resolve) => setImmediate(resolve)) };
const { signal } = new AbortController();

Deno.test("a chunked body arrives whole, in pieces of many reads", async () => {
  const sent = Array.from({ length: 8 }, (_, at) => new Uint8Array(20_000).fill(at));
  let received: Uint8Array[] = [];
  await using server = Deno.serve(
    { hostname: "127.0.0.1", port: 0, onListen() {} },
    async (it) => {
      received = await Array.fromAsync(chunksOf(uploadOf(it, host), signal));
      return new Response();
    },
  );
  const body = ReadableStream.from(sent);
  await (await fetch(`http://127.0.0.1:${server.addr.port}`, { method: "POST", body })).bytes();
  assert.ok(Buffer.concat(received).equals(Buffer.concat(sent)));
  assert.ok(received.some((it) => it.length > 1024));
});

/** Returns a chunked upload whose source answers each read at once, while it has bytes. */
function uploadFrom(bytes: number) {
  const reads: number[] = [];
  let left = bytes;
  const body = new ReadableStream({
    type: "bytes",
    pull({ byobRequest }) {
      const { byteLength } = byobRequest!.view!;
      reads.push(byteLength);
      const count = Math.min(left, byteLength);
      left -= count;
      if (count > 0) byobRequest!.respond(count);
    },
  });
  const headers = { "transfer-encoding": "chunked" };
  return { reads, reader: uploadOf({ body, headers: new Headers(headers) }, host).getReader() };
}

Deno.test("small reads keep Deno from reading far ahead, and stop with their consumer", async () => {
  const { reads, reader } = uploadFrom(1e6);
  assert.equal((await reader.read()).value!.length, 64 * 1024);
  await host.barrier();
  assert.deepEqual(reads, Array(64).fill(1024));
  await reader.cancel();
});

Deno.test("a slow upload flows without waiting for a full piece", async () => {
  const { reader } = uploadFrom(3000);
  assert.equal((await reader.read()).value!.length, 3000);
  await reader.cancel();
});

Deno.test("an upload that is no byte stream is read too", async () => {
  const body = ReadableStream.from([Uint8Array.of(1)]);
  const headers = { "transfer-encoding": "chunked" };
  const request = new Request("http://localhost", { method: "POST", headers, body });
  assert.deepEqual(await Array.fromAsync(uploadOf(request, host)), [Uint8Array.of(1)]);
});
