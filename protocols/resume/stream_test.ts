import assert from "node:assert/strict";
import { seeded } from "../../tests/doubles/protocols/common.ts";
import { ResumableStream, type ResumeReply, type ResumeRequest } from "./stream.ts";

/** One connection: the chunks in flight to each end. */
type Wire = readonly [toDialler: Uint8Array[], toAcceptor: Uint8Array[]];

const byteAt = (position: number): number => (position * 31 + (position >> 8)) & 255;

function play(seed: number): number {
  const random = seeded(seed);
  const below = (limit: number): number => Math.floor(random() * limit);
  const ends = [new ResumableStream(), new ResumableStream()] as const;
  const first: Wire = [[], []];
  const wires = [first, first];
  const acks: [end: number, count: number][] = [];
  const requests: { wire: Wire; request: ResumeRequest }[] = [];
  let awaited: { wire: Wire; reply?: ResumeReply } | undefined;
  let moves = 0;
  const read = (end: number): void => {
    const [stream, chunk] = [ends[end]!, wires[end]![end]!.shift()];
    if (chunk === undefined) return;
    const from = stream.received;
    assert.ok(stream.receive(chunk).every((byte, i) => byte === byteAt(from + i)), `seed ${seed}`);
  };
  const flush = (end: number): void => {
    if (!ends[end]!.caughtUp) wires[end]![1 - end]!.push(ends[end]!.replay(1 + below(9000)));
  };
  const request = (): void => {
    awaited = { wire: [[], []] };
    requests.push({ wire: awaited.wire, request: ends[0].request() });
  };
  const accept = (at: number): void => {
    for (const { wire, request } of requests.splice(at, 1)) {
      const reply = ends[1].accept(request);
      if (typeof reply === "string") return assert.match(reply, /newer/);
      wires[1] = wire;
      if (awaited?.wire === wire) awaited.reply = reply;
    }
  };
  const complete = (): void => {
    if (awaited?.reply === undefined) return;
    assert.ok(ends[0].complete(awaited.reply), `seed ${seed}`);
    wires[0] = awaited.wire;
    awaited = undefined;
    moves++;
  };
  for (let step = 0; step < 400; step++) {
    const [end, action] = [below(2), below(14)];
    const stream = ends[end]!;
    if (action < 3) {
      const bytes = Uint8Array.from({ length: below(6000) }, (_, i) => byteAt(stream.sent + i));
      const direct = stream.caughtUp && random() < 0.8;
      stream.append(bytes, direct);
      if (direct) wires[end]![1 - end]!.push(bytes);
    } else if (action < 7) read(end);
    else if (action < 9) flush(end);
    else if (action === 9) acks.push([1 - end, stream.received]);
    else if (action === 10) {
      for (const [to, count] of acks.splice(below(acks.length), 1)) {
        assert.ok(ends[to]!.acknowledge(count));
      }
    } else if (action === 11) request();
    else if (action === 12) accept(below(requests.length));
    else complete();
  }
  request();
  accept(requests.length - 1);
  complete();
  for (const end of [0, 1]) {
    while (!ends[end]!.caughtUp) flush(end);
    while (wires[0]![1 - end]!.length > 0) read(1 - end);
    assert.equal(ends[1 - end]!.received, ends[end]!.sent);
    ends[end]!.acknowledge(ends[end]!.sent);
    assert.equal(ends[end]!.buffered, 0);
  }
  return moves;
}

Deno.test("every byte arrives once and in order, however moves are delayed or abandoned", () => {
  let moves = 0;
  for (let seed = 1; seed <= 100; seed++) moves += play(seed);
  assert.ok(moves > 200);
});

Deno.test("a move is rejected if the missing bytes were not buffered", () => {
  for (const side of [0, 1]) {
    const ends = [new ResumableStream(), new ResumableStream()] as const;
    ends[side]!.bypass(10);
    assert.match(String(ends[1].accept(ends[0].request())), /not buffered/);
    ends[1 - side]!.receive(new Uint8Array(10));
    assert.equal(typeof ends[1].accept(ends[0].request()), "object");
  }
});

Deno.test("without acknowledgements, the latest 16 KiB can be sent again", () => {
  const random = seeded(1);
  const stream = new ResumableStream();
  stream.append(new Uint8Array(100_000), true);
  for (let write = 0; write < 50; write++) {
    const length = Math.floor(random() * 16_000);
    stream.keepLatest(Uint8Array.from({ length }, (_, i) => byteAt(stream.sent + i)));
  }
  const received = stream.sent - 16_384;
  const tooOld = stream.accept({ epoch: 1, received: received - 1, oldest: 0 });
  assert.match(String(tooOld), /not buffered/);
  stream.accept({ epoch: 2, received, oldest: 0 });
  const expected = Uint8Array.from({ length: 16_384 }, (_, i) => byteAt(received + i));
  assert.deepEqual(stream.replay(Infinity), expected);
});

Deno.test("counts of bytes that were never sent are rejected", () => {
  const stream = new ResumableStream();
  assert.equal(stream.acknowledge(1), false);
  assert.match(String(stream.accept({ epoch: 1, received: 1, oldest: 0 })), /never sent/);
  assert.equal(stream.complete({ received: 1, from: 0 }), false);
  assert.equal(stream.complete({ received: 0, from: 1 }), false);
});
