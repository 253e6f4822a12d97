import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { randomFillSync } from "node:crypto";
import { zstdCompressSync, zstdDecompressSync } from "node:zlib";
import fc from "fast-check";
import {
  type ChunkHead,
  type OutgoingChunk,
  type PageCompression,
  pageRanges,
  PageReceiver,
  PageSender,
  promoteBackup,
  withBackup,
  writeChunkHead,
} from "./mod.ts";

const pages = 48;
const zstd: PageCompression = {
  compress: (bytes) => zstdCompressSync(bytes),
  decompress: (bytes, maxOutputLength) => zstdDecompressSync(bytes, { maxOutputLength }),
};

/** Both ends, and between them a network that keeps no order. */
class Pair {
  readonly memory = new Uint8Array(pages * 4096).fill(7, 4096, 36 * 4096);
  readonly copy = new Uint8Array(pages * 4096);
  readonly sender = new PageSender(zstd, 20);
  readonly flying: OutgoingChunk[] = [];
  readonly #written = new Set<number>();
  /** Of each checkpoint; the memory only of those that were taken after the first synchronisation. */
  readonly #taken: { memory: Uint8Array | undefined; attachment: Uint8Array; end: number }[] = [];
  #applied = -1;
  readonly #receiver = new PageReceiver(this.copy, zstd, (number, attachment) => {
    assert.equal(number, ++this.#applied);
    assert.equal(Buffer.compare(attachment, this.#taken[number].attachment), 0);
  });

  write(seed: number): void {
    for (let page = seed % pages; page < pages; page += 1 + seed % 7) {
      this.memory.fill(seed % 3, page * 4096 + seed % 2 * 999, (page + 1) * 4096);
      this.#written.add(page);
    }
  }

  fill(seed: number): void {
    const chunk = this.sender.fill(this.memory);
    if (chunk !== undefined) this.#send([chunk], seed);
  }

  checkpoint(seed: number): void {
    const { sender, memory } = this;
    const attachment = new Uint8Array(seed % 3 * 40_000).fill(seed, seed);
    this.#send(sender.checkpoint(this.#taken.length, memory, [...this.#written], attachment), seed);
    const whole = sender.filledPages === pages ? memory.slice() : undefined;
    this.#taken.push({ memory: whole, attachment, end: sender.sequence });
    this.#written.clear();
  }

  /** One arrives, and its receipt is lost. */
  repeat(seed: number): void {
    const chunk = this.flying[seed % this.flying.length];
    if (chunk !== undefined) this.#receiver.handleChunk(chunk.packed!);
    assert.equal(Buffer.compare(this.copy, this.#taken[this.#applied]?.memory ?? this.copy), 0);
  }

  deliver(seed: number): void {
    this.repeat(seed);
    const [chunk] = this.flying.splice(seed % this.flying.length, 1);
    if (chunk !== undefined) this.sender.acknowledge(chunk, true);
    assert.ok(this.#taken.findLastIndex(({ end }) => end <= this.sender.applied) <= this.#applied);
  }

  #send(chunks: readonly OutgoingChunk[], seed: number): void {
    for (const chunk of chunks) this.sender.pack(chunk, seed % 4 > 0);
    this.flying.push(...chunks);
  }
}

Deno.test("a copy is always as of one checkpoint, however chunks are delayed and repeated", () => {
  const act = fc.constantFrom("write", "fill", "checkpoint", "repeat", "deliver", "deliver");
  const steps = fc.array(fc.tuple(act, fc.nat(1000)), { maxLength: 80, size: "max" });
  fc.assert(fc.property(steps, (steps) => {
    const pair = new Pair();
    for (const [act, seed] of steps) pair[act](seed);
    while (pair.sender.filledPages < pages) pair.fill(1);
    pair.checkpoint(1);
    while (pair.flying.length > 0) pair.deliver(997);
    assert.equal(Buffer.compare(pair.copy, pair.memory), 0);
    assert.equal(pair.sender.lagBytes, 0);
  }));
});

Deno.test("the first synchronisation sends no page of zeros", () => {
  const memory = new Uint8Array(pages * 4096).fill(1, 3 * 4096 - 1, 3 * 4096);
  assert.deepEqual(new PageSender(zstd, 1).fill(memory)?.pages, [2]);
});

Deno.test("a small write to a page that does not compress goes as a few bytes", () => {
  const memory = randomFillSync(new Uint8Array(4096));
  const sender = new PageSender(zstd, 1);
  const send = () => sender.pack(sender.checkpoint(1, memory, [0])[0], true).length;
  assert.equal(send(), 96 + 4096);
  memory[100]++;
  assert.ok(send() < 96 + 40);
});

Deno.test("a page that was written all anew goes whole, since its XOR would be noise", () => {
  const sender = new PageSender(zstd, 1);
  const send = (memory: Uint8Array) =>
    sender.pack(sender.checkpoint(1, memory, [0])[0], true).length;
  send(randomFillSync(new Uint8Array(4096)).map((it) => 1 + it % 16));
  assert.ok(send(new Uint8Array(4096)) < 96 + 40);
});

Deno.test("the pages that are not acknowledged are named", () => {
  const { sender, memory } = new Pair();
  const chunks = sender.checkpoint(1, memory, [...Array(31).keys()]);
  sender.acknowledge(chunks[1], true);
  assert.equal(pageRanges(sender.unacknowledged()), "0-14, 30");
});

function forged(change: Partial<ChunkHead>, payload: Uint8Array = new Uint8Array(4096).fill(1)) {
  const bytes = new Uint8Array([...new Uint8Array(96), ...payload]);
  const usual = { sequence: 0, after: 0, count: 1, checkpoint: 1, deltas: 0 };
  writeChunkHead(bytes, { ...usual, pages: [0], length: 4096, ...change });
  return bytes;
}

Deno.test("chunks that no sender makes are refused, and write nothing", () => {
  const stories = [
    [new Uint8Array(95)],
    [forged({ pages: [pages] })],
    [forged({ pages: [0, 1] })],
    [forged({ sequence: 0.5 })],
    [forged({ sequence: 1 })],
    [forged({}, new Uint8Array(4097))],
    [forged({}, Uint8Array.of(1, 2, 3))],
    [forged({}, zstd.compress(new Uint8Array(1 << 20)))],
    [forged({}, zstd.compress(new Uint8Array(100).fill(1)))],
    [forged({ count: 2 }), forged({ sequence: 1, after: 1 })],
  ];
  for (const chunks of stories) {
    const memory = new Uint8Array(pages * 4096);
    const receiver = new PageReceiver(memory, zstd, () => memory.fill(1));
    assert.throws(() => chunks.forEach((it) => receiver.handleChunk(it)));
    assert.ok(!memory.includes(1));
  }
});

Deno.test("what waits behind a gap is bounded", () => {
  const receiver = new PageReceiver(new Uint8Array(4096), zstd, () => {});
  const bytes = new Uint8Array(96 + 61_440);
  const head = { after: 0, count: 0, checkpoint: 0, pages: [], deltas: 0, length: 61_440 };
  assert.throws(() => {
    for (let sequence = 1; sequence < 7000; sequence++) {
      writeChunkHead(bytes, { ...head, sequence });
      receiver.handleChunk(bytes);
    }
  }, /exceeded the window of chunks/);
});

Deno.test("chunks without a payload count as what it takes to hold them", () => {
  const receiver = new PageReceiver(new Uint8Array(4096), zstd, () => {});
  const bytes = new Uint8Array(96);
  const head = { after: 0, count: 0, checkpoint: 0, pages: [], deltas: 0, length: 0 };
  for (let sequence = 1; sequence < 1000; sequence++) {
    writeChunkHead(bytes, { ...head, sequence });
    receiver.handleChunk(bytes);
  }
  assert.ok(receiver.excessBytes > 400_000 && receiver.excessBytes < 600_000);
});

Deno.test("of a primary that goes on alone and a backup that takes over, the second fails", () => {
  const [primary, backup] = [{ node: "a", id: "1" }, { node: "b", id: "2" }];
  const record = { epoch: 1, primary, backup };
  assert.equal(promoteBackup(withBackup(record, "1", undefined)!, "2"), undefined);
  assert.equal(withBackup(promoteBackup(record, "2", true)!, "1", undefined), undefined);
  assert.deepEqual(promoteBackup(record, "2", true), {
    epoch: 2,
    primary: backup,
    backup: primary,
  });
});

Deno.test("a record that already names the backup needs no write", () => {
  const record = { epoch: 1, primary: { node: "a", id: "1" }, backup: { node: "b", id: "2" } };
  assert.equal(withBackup(record, "1", record.backup), undefined);
  assert.equal(promoteBackup(record, "2")?.backup, undefined);
});

Deno.test("a chunk that is packed again is the same message, and is counted once", () => {
  const { sender, memory } = new Pair();
  const [chunk] = sender.checkpoint(1, memory, [1]);
  const message = sender.pack(chunk, true).slice();
  assert.deepEqual(sender.pack(chunk, true), message);
  assert.deepEqual(sender.sent, { pageBytes: 4096, wireBytes: message.length });
});

Deno.test("a step of the first synchronisation that finds only zeros makes no chunk", () => {
  const sender = new PageSender(zstd, 1);
  assert.equal(sender.fill(new Uint8Array(4096)), undefined);
  assert.equal(sender.sequence, 0);
});

Deno.test("compression is tried ever more seldom while it saves nothing", () => {
  const tried: number[] = [];
  let number = 0;
  const compress = (bytes: Uint8Array) => {
    tried.push(number);
    return bytes.subarray(0, 4000);
  };
  const sender = new PageSender({ ...zstd, compress }, 1);
  const memory = new Uint8Array(pages * 4096);
  const lengths = new Set<number>();
  for (; number < 8; number++) {
    lengths.add(sender.pack(sender.checkpoint(number, memory, [number])[0], true).length);
  }
  assert.deepEqual(tried, [0, 2, 6]);
  assert.deepEqual([...lengths], [96 + 4096], "a saving of less than 10 % is not used");
});

Deno.test("a sender reuses a large buffer, but only once no path reads it", () => {
  for (const isFree of [true, false]) {
    const { sender, memory } = new Pair();
    const fifteen = [...Array(15).keys()];
    const [first] = sender.checkpoint(1, memory, fifteen);
    sender.acknowledge(first, isFree);
    const [second] = sender.checkpoint(2, memory, fifteen);
    assert.equal(second.buffer.buffer === first.buffer.buffer, isFree);
  }
});

Deno.test("a receiver forgets applied chunks, so a long stream stays within its window", () => {
  const receiver = new PageReceiver(new Uint8Array(4096), zstd, () => {});
  for (let sequence = 0; sequence < 5; sequence++) {
    receiver.handleChunk(forged({ sequence, after: sequence }));
    assert.equal(receiver.excessBytes, 0);
  }
});
