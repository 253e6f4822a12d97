/** The rules for one connection of a transport. */
import assert from "node:assert/strict";
import type { Connection } from "../../core/mod.ts";
import { assertSameBytes, echo, pattern, RecordingEnd } from "./connection_ends.ts";
import type { Sandbox } from "./sandbox.ts";

const mebibyte = 1 << 20;
const floodBytes = 64 * mebibyte;
/** The most that may be in flight to a reader that does not read: both ends' socket buffers. */
const maxBufferedBytes = 32 * mebibyte;
/** The polls without progress after which a writer counts as blocked. No event reports that. */
const stalledPolls = 8;

/** Writes `floodBytes`. Resolves when the writer is blocked, and fails if that takes too many. */
async function assertBlocks(connection: Connection, sandbox: Sandbox<unknown>): Promise<void> {
  new RecordingEnd(connection);
  const chunk = pattern(mebibyte / 4);
  let [written, idlePolls] = [0, 0];
  const next = (): void => {
    idlePolls = 0;
    if (written < floodBytes) connection.write(chunk, () => (written += chunk.length, next()));
  };
  next();
  await sandbox.until("the writer is blocked", () => ++idlePolls > stalledPolls);
  assert.ok(written <= maxBufferedBytes, `${written} bytes were written while nothing was read`);
}

async function assertClosedOnce(ends: RecordingEnd[], sandbox: Sandbox<unknown>): Promise<void> {
  await sandbox.wait("closed is called at both ends", Promise.all(ends.map((it) => it.closed)));
  await sandbox.host.barrier();
  for (const it of ends) assert.equal(it.closedCount, 1, "closed was called more than once");
}

/** Checks of a connection that is not open yet. `near` is the dialler's end. */
export const connectionRules: Readonly<
  Record<string, (near: Connection, far: Connection, sandbox: Sandbox<unknown>) => Promise<void>>
> = {
  async "delivers writes of any size in order, from a buffer that is reused"(near, far, sandbox) {
    echo(far);
    const end = new RecordingEnd(near);
    const sizes = [1, 2, 3, 1000, 65_535, 65_536, 65_537, 1, 300_000, 5 * mebibyte, 1];
    const sent = pattern(sizes.reduce((sum, size) => sum + size));
    const buffer = new Uint8Array(5 * mebibyte);
    let at = 0;
    for (const size of sizes) {
      buffer.set(sent.subarray(at, at += size));
      await sandbox.wait(`${size} bytes are written`, end.write(buffer.subarray(0, size)));
      buffer.fill(0, 0, size);
    }
    await sandbox.wait("all bytes arrive", end.received(sent.length));
    assertSameBytes(end.bytes, sent);
  },

  async "delivers a plain Uint8Array, because the slice of a Buffer is no copy"(near, far) {
    const kinds = new Set<string>();
    const reader = new RecordingEnd(far, (bytes) => kinds.add(bytes.constructor.name));
    await new RecordingEnd(near).write(pattern(300_000));
    await reader.received(300_000);
    assert.deepEqual([...kinds], ["Uint8Array"]);
  },

  async "calls written after write returns, and throws for a write before that"(near, far) {
    const [end, reader] = [new RecordingEnd(near), new RecordingEnd(far)];
    let isWritten = false;
    const { promise, resolve } = Promise.withResolvers<boolean>();
    near.write(pattern(10), () => resolve(isWritten = true));
    assert.ok(!isWritten, "written was called inside write");
    assert.throws(() => near.write(pattern(10), () => {}));
    await promise;
    await end.write(pattern(5));
    await reader.received(15);
    assert.equal(reader.length, 15);
  },

  async "blocks the writer while the reader is paused"(near, far, sandbox) {
    const reader = new RecordingEnd(far, () => {});
    far.pause();
    await assertBlocks(near, sandbox);
    far.resume();
    await sandbox.wait("all bytes arrive after resume", reader.received(floodBytes));
    assert.equal(reader.length, floodBytes);
  },

  async "blocks the writer until the reader is open"(near, far, sandbox) {
    await assertBlocks(far, sandbox);
    const reader = new RecordingEnd(near, () => {});
    await sandbox.wait("all bytes arrive after open", reader.received(floodBytes));
    assert.equal(reader.length, floodBytes);
  },

  async "flushes on close, and closes both ends once and without an error"(near, far, sandbox) {
    const ends = [new RecordingEnd(near), new RecordingEnd(far)];
    const sent = pattern(3 * mebibyte);
    near.write(sent, () => {});
    near.close();
    near.close();
    await assertClosedOnce(ends, sandbox);
    assertSameBytes(ends[1].bytes, sent);
    assert.deepEqual(ends.map((it) => it.error), [undefined, undefined]);
    near.destroy();
    far.close();
    near.write(sent, () => assert.fail("written was called after closed"));
    await assertClosedOnce(ends, sandbox);
  },

  async "closes once when both ends close at the same time"(near, far, sandbox) {
    const ends = [new RecordingEnd(near), new RecordingEnd(far)];
    near.close();
    far.close();
    await assertClosedOnce(ends, sandbox);
  },

  async "discards unsent data on destroy, and calls closed afterwards"(near, far, sandbox) {
    const [end, reader] = [new RecordingEnd(near), new RecordingEnd(far, () => {})];
    far.pause();
    near.write(
      new Uint8Array(48 * mebibyte),
      () => assert.fail("written was called after destroy"),
    );
    near.destroy();
    assert.equal(end.closedCount, 0, "closed was called inside destroy");
    await sandbox.wait("closed is called", end.closed);
    far.resume();
    near.destroy();
    await assertClosedOnce([end, reader], sandbox);
    assert.ok(reader.length < 48 * mebibyte, "all data was sent");
  },

  async "calls closed at an end that is opened after the other is gone"(near, far, sandbox) {
    const end = new RecordingEnd(near);
    near.destroy();
    await end.closed;
    await assertClosedOnce([end, new RecordingEnd(far)], sandbox);
  },
};
