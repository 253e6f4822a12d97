import assert from "node:assert/strict";
import { fakeHost } from "../../../tests/doubles/kernel.ts";
import { TcpConnection } from "./connection.ts";

const kib = 1024;

/** Reads a socket that has so many bytes ready for each read, to its end. */
async function read(ready: number[], data = (_: Uint8Array, _connection: TcpConnection) => {}) {
  const reads: { buffer: number; turns: number }[] = [];
  let turns = 0;
  const address = { hostname: "127.0.0.1", port: 1 };
  const socket = {
    localAddr: address,
    remoteAddr: address,
    read({ length }: Uint8Array) {
      if (reads.length === ready.length) return Promise.reject(new Error("reset"));
      reads.push({ buffer: length, turns });
      return Promise.resolve(Math.min(length, ready[reads.length - 1]));
    },
  };
  const connection = new TcpConnection({
    host: { ...fakeHost(), now: () => 0, barrier: () => Promise.resolve(void turns++) },
    transport: "tcp",
    socket: socket as Deno.TcpConn,
    closeTimeoutMs: 1,
    gone() {},
  });
  await new Promise((closed) => connection.open({ data: (it) => data(it, connection), closed }));
  return reads;
}

Deno.test("a connection reads much at a time while much comes, and lets the memory go afterwards", async () => {
  const reads = await read([Infinity, Infinity, Infinity, ...Array(200).fill(16)]);
  const sizes = reads.map(({ buffer }) => buffer / kib).filter((it, at, all) => it !== all[at - 1]);
  assert.deepEqual(sizes, [4, 64, 512, 64, 4]);
});

Deno.test("a socket that never runs empty waits until the runtime has looked at the others", async () => {
  const reads = await read(Array(5).fill(Infinity));
  assert.deepEqual(reads.map(({ turns }) => turns > 60), [false, false, false, false, true]);
});

Deno.test("whoever pauses in the middle of a large read gets the rest of it on resuming", async () => {
  const chunks: (number | "early")[] = [];
  let paused = false;
  await read([Infinity, Infinity, 150 * kib], ({ length }, connection) => {
    chunks.push(paused ? "early" : length / kib);
    paused = true;
    connection.pause();
    setImmediate(() => {
      paused = false;
      connection.resume();
    });
  });
  assert.deepEqual(chunks, [4, 64, 64, 64, 22]);
});
