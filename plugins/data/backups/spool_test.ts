import assert from "node:assert/strict";
import { joinBytes } from "@mycnet/protocols/bytes";
import { Spool } from "./spool.ts";

const part = (...bytes) => ({ bytes: Uint8Array.from(bytes), sessions: 0 });

Deno.test("a spool is read while it arrives, and again afterwards", async () => {
  const rest = Promise.withResolvers<void>();
  async function* upload() {
    yield part(1, 2);
    await rest.promise;
    yield part(3);
  }
  await using spool = await Spool.of(upload(), undefined);
  const reading = spool.read();
  assert.deepEqual((await reading.next()).value, Uint8Array.of(1, 2));
  rest.resolve();
  assert.deepEqual(await Array.fromAsync(reading), [Uint8Array.of(3)]);
  assert.deepEqual(joinBytes(await Array.fromAsync(spool.read())), Uint8Array.of(1, 2, 3));
});

Deno.test("a reader gets the error of a broken upload, not the end of the file", async () => {
  async function* upload() {
    yield part(1);
    await Promise.reject(new Error("broken off"));
  }
  await using spool = await Spool.of(upload(), undefined);
  await assert.rejects(Array.fromAsync(spool.read()), /broken off/);
  await assert.rejects(spool.filled, /broken off/);
});

Deno.test("a spool does not use the reserve", async () => {
  const disk = { freeBytes: () => 102, reserveBytes: () => 100 };
  await using spool = await Spool.of(ReadableStream.from([part(1, 2, 3)]), undefined, disk);
  await assert.rejects(spool.filled, { details: { reason: "disk_short" } });
});
