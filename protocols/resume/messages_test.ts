import assert from "node:assert/strict";
import { joinBytes } from "../bytes.ts";
import { seeded } from "../../tests/doubles/protocols/common.ts";
import { type ChannelMessage, ChannelReader, encodeChannelMessage } from "./messages.ts";

const messages: ChannelMessage[] = [
  { type: "join", token: "ab", ackBytes: 65_536, proofs: { own: "prøof" } },
  { type: "probe", id: 1, counts: { ab: 2 ** 40 } },
  { type: "attach", token: "ab", cause: "failover", reason: "", epoch: 1, received: 0, oldest: 0 },
  { type: "attached", received: 5, from: 3 },
];

function readAll(reader: ChannelReader): ChannelMessage[] {
  const read: ChannelMessage[] = [];
  for (let it = reader.next(); it !== undefined; it = reader.next()) read.push(it);
  return read;
}

Deno.test("messages survive any split, and padding and unknown types are skipped", () => {
  const unknown = encodeChannelMessage({ type: "future" } as unknown as ChannelMessage);
  const bytes = joinBytes(messages.flatMap((it, i) => [unknown, encodeChannelMessage(it, 50 * i)]));
  for (let seed = 1; seed <= 50; seed++) {
    const [random, reader, read] = [seeded(seed), new ChannelReader(), [] as ChannelMessage[]];
    for (let at = 0; at < bytes.length;) {
      reader.push(bytes.subarray(at, at += 1 + Math.floor(random() * 3 * seed)));
      read.push(...readAll(reader));
    }
    assert.deepEqual(read, messages);
  }
});

Deno.test("the bytes after a message are left for the link", () => {
  const reader = new ChannelReader();
  reader.push(joinBytes([encodeChannelMessage(messages[3]!), Uint8Array.of(1, 2, 3)]));
  assert.deepEqual([reader.next(), [...reader.rest()]], [messages[3], [1, 2, 3]]);
});

Deno.test("malformed input is rejected with a reason", () => {
  const encode = (it: unknown): Uint8Array => encodeChannelMessage(it as ChannelMessage);
  const cases: [Uint8Array, RegExp][] = [
    [new Uint8Array(8), /magic/],
    [encodeChannelMessage(messages[1]!, 200_000).subarray(0, 8), /has \d+ bytes/],
    [encode(messages[1]).fill(0xff, 9, 10), /JSON/],
    [encode(null), /no type/],
    [encode({ type: "ack", counts: { ab: -1 } }), /"counts"/],
    [encode({ type: "attached", received: 0.5, from: 0 }), /"received"/],
    [encode({ type: "refuse", reason: "\x1b[2J" }), /"reason"/],
  ];
  for (const [bytes, reason] of cases) {
    const reader = new ChannelReader();
    reader.push(bytes);
    assert.throws(() => reader.next(), reason);
  }
});
