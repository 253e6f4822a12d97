import fc from "fast-check";
import assert from "node:assert/strict";
import {
  decodeNotices,
  encodeNotices,
  lanes,
  maxNotices,
  type Notice,
  ReceiveChannel,
  Senders,
} from "./delivery.ts";
import { channelOf } from "./fakes.ts";

Deno.test("a channel takes the next and nothing else, and says what is done", () => {
  const channel = new ReceiveChannel(5);
  assert.deepEqual([4, 5, 6].map((it) => channel.judge(it)), ["seen", "next", "gap"]);
  channel.take();
  channel.take();
  assert.deepEqual([channel.expected, channel.done], [7, 5]);
  channel.finish();
  channel.forget();
  assert.deepEqual([channel.expected, channel.done], [6, 6], "what was not finished comes again");
  channel.take();
  channel.take();
  channel.forget(7);
  assert.deepEqual([channel.expected, channel.done], [7, 6], "one of them is kept");
  channel.forget();
  channel.finish();
  assert.equal(channel.done, 6, "nothing is done that was not taken");
  channel.announced(3);
  assert.equal(channel.expected, 6);
  channel.announced(9);
  assert.deepEqual([channel.expected, channel.done], [9, 9]);
});

Deno.test("an older start of a sender is not taken, a newer one and a new count begin anew", () => {
  const senders = new Senders(() => 10, () => true);
  const first = senders.announced("a", 2, 1n, 0, 1)!;
  assert.equal(senders.announced("a", 1, 9n, 0, 1), undefined);
  assert.equal(senders.announced("a", 2, 1n, 3, 7), first, "another channel of the same count");
  assert.equal(first.channels[3]!.expected, 7);
  const second = senders.announced("a", 2, 2n, 0, 4)!;
  assert(first.retired && !second.retired);
  assert.equal(second.channels[0]!.expected, 4);
  assert.equal(second.channels[3], undefined);
});

Deno.test("senders are bounded: the one heard of longest ago goes first, unless it can send now", () => {
  const linked = new Set(["0"]);
  const senders = new Senders(() => 3, (id) => linked.has(id));
  const known = [0, 1, 2, 3, 4].map((it) => senders.announced(`${it}`, 1, 1n, 0, 1)!);
  assert.equal(senders.size, 3);
  assert.deepEqual(known.map(({ retired }) => retired), [false, true, true, false, false]);
  for (let at = 0; at < 100; at++) linked.add(`x${at}`);
  for (let at = 0; at < 100; at++) senders.announced(`x${at}`, 1, 1n, 0, 1);
  assert(senders.size <= 102, `${senders.size}`);
  linked.clear();
  for (let at = 0; at < 300; at++) senders.announced(`y${at}`, 1, 1n, 0, 1);
  assert(senders.size <= 102);
});

Deno.test("a sender that announces again moves its channel on, and is evicted last", () => {
  const senders = new Senders(2, () => false);
  const first = senders.announced("a", 1, 1n, 0, 1)!;
  const second = senders.announced("b", 1, 1n, 0, 1)!;
  senders.announced("a", 1, 1n, 0, 5);
  senders.announced("c", 1, 1n, 0, 1);
  assert.equal(first.channels[0]!.expected, 5);
  assert.deepEqual([first.retired, second.retired], [false, true]);
});

Deno.test("an eviction examines at most 64 senders", () => {
  const asked = new Set<string>();
  const senders = new Senders(100, (id) => asked.add(id).has(id));
  for (let at = 0; at <= 100; at++) senders.announced(`${at}`, 1, 1n, 0, 1);
  assert.equal(asked.size, 64);
});

Deno.test("a silent receiver gets a message four times, ever more seldom, and then it is given up", () => {
  const { channel, log, sent } = channelOf();
  channel.linked(0);
  channel.offer("a", 1);
  assert.deepEqual(sent(0), ["a@10"]);
  const times = [];
  for (let round = 0; round < 4; round++) {
    const due = channel.nextTimerMs!;
    times.push(due);
    channel.handleTimer(due - 1);
    assert.deepEqual(sent(due - 1), [], "nothing before its time");
    channel.handleTimer(due);
    assert.deepEqual(sent(due), round < 3 ? ["a@10!"] : []);
  }
  assert.deepEqual(times, [200, 600, 1400, 3000]);
  assert.deepEqual(log, ["-a retries"]);
  assert.equal(channel.base, 11);
  assert(channel.announceDue, "the receiver must be told to go on");
  assert.equal(channel.nextTimerMs, undefined);
});

Deno.test("the wait follows the round trip, that of messages sent once alone", () => {
  const { channel, sent } = channelOf();
  channel.linked(0);
  channel.offer("a", 1);
  sent(0);
  channel.handleAck(11, 100, true);
  assert.equal(channel.roundTripMs, 100);
  channel.offer("b", 1);
  sent(100);
  assert.equal(channel.nextTimerMs, 100 + 400);
  channel.handleTimer(500);
  sent(500);
  channel.handleAck(12, 5000, true);
  assert.equal(channel.roundTripMs, 100);
});

Deno.test("the window is bounded by messages and by bytes; a message larger than it goes alone", () => {
  const { channel } = channelOf();
  assert(channel.fits(1000));
  channel.offer("large", 1000);
  assert(!channel.fits(1));
  const { channel: many } = channelOf();
  for (const item of ["a", "b", "c"]) many.offer(item, 20);
  assert(!many.fits(41) && many.fits(40));
  many.offer("d", 20);
  assert(!many.fits(1));
  assert.equal(many.bytes, 80);
});

Deno.test("over a new link the receiver says what it has before anything is sent again", () => {
  const { channel, log, sent } = channelOf();
  channel.linked(0);
  for (const item of ["a", "b", "c"]) channel.offer(item, 1);
  assert.deepEqual(sent(0), ["a@10", "b@11", "c@12"]);
  channel.unlinked();
  assert.equal(channel.nextTimerMs, undefined, "without a link there is nothing to wait for");
  channel.linked(50);
  assert(channel.announceDue);
  assert.deepEqual(sent(50), []);
  channel.handleAck(11, 60, false);
  assert.deepEqual(sent(60), [], "what the old link says is no answer");
  channel.handleAck(12, 70, true);
  assert.deepEqual(sent(70), ["c@12!"]);
  assert.deepEqual(log, ["+a", "+b"]);
  // An answer that is lost is not waited for longer than any other.
  channel.linked(80);
  channel.handleTimer(channel.nextTimerMs!);
  assert.deepEqual(sent(1000), ["c@12!"]);
});

Deno.test("a cautious channel sends nothing at all before the answer, and believes no silence", () => {
  const { channel, sent } = channelOf({ cautious: true, retries: Infinity });
  channel.linked(0);
  channel.offer("a", 1);
  assert.deepEqual(sent(0), []);
  channel.handleTimer(channel.nextTimerMs!);
  assert(channel.announceDue, "it asks again");
  assert.deepEqual(sent(200), []);
  assert.equal(
    channel.handleAck(500, 300, true),
    false,
    "the receiver knows of more than was sent",
  );
  assert.deepEqual(sent(300), []);
  assert(channel.handleAck(10, 300, true));
  assert.deepEqual(sent(300), ["a@10"]);
});

Deno.test("what no link takes is taken out and leaves no gap; what the link did not take stays", () => {
  const { channel, sent } = channelOf();
  channel.linked(0);
  for (const item of ["a", "b", "c"]) channel.offer(item, 10);
  assert.equal(channel.poll(0), "a");
  assert.equal(channel.poll(0), "b");
  assert(channel.unpoll(true));
  assert.equal(channel.bytes, 20);
  assert.equal(channel.poll(0), "c");
  assert.equal(channel.sequence, 11);
  assert(!channel.unpoll(false));
  assert.deepEqual(sent(0), ["c@11"]);
  assert.equal(channel.retransmitted, 0);
});

Deno.test("a message that was not sent yet can be withdrawn, one that was cannot", () => {
  const { channel, log, sent } = channelOf();
  channel.linked(0);
  channel.offer("a", 1);
  sent(0);
  channel.offer("b", 1);
  channel.offer("c", 1);
  assert(channel.withdraw("b"));
  assert(!channel.withdraw("a"));
  assert.deepEqual(sent(0), ["c@11"]);
  channel.handleAck(12, 1, true);
  assert.deepEqual(log, ["+a", "+c"]);
});

Deno.test("another start of the receiver is sent only what cannot have left for the earlier one", () => {
  const { channel, log, sent } = channelOf();
  channel.linked(0);
  channel.offer("a", 1);
  sent(0);
  channel.unlinked();
  channel.offer("b", 1);
  channel.restarted();
  channel.linked(10);
  assert.deepEqual(log, ["-a restarted"]);
  assert.equal(channel.base, 11);
  assert.deepEqual(sent(10), ["b@11"]);
});

Deno.test("while the receiver catches up, a bounded number is sent again at a time", () => {
  const { channel, sent } = channelOf({ maxMessages: 1000, maxBytes: 1e6 });
  channel.linked(0);
  for (let at = 0; at < 1000; at++) channel.offer(`${at}`, 1);
  assert.equal(sent(0).length, 1000);
  channel.handleTimer(channel.nextTimerMs!);
  assert.equal(sent(200).length, 256);
  channel.handleAck(10 + 256, 300, true);
  assert.equal(sent(300).length, 256);
  channel.handleAck(10 + 1000, 400, true);
  channel.offer("new", 1);
  assert.deepEqual(sent(400), ["new@1010"]);
  assert.equal(channel.retransmitted, 512);
});

Deno.test("what an earlier start of the sender had sent can be acknowledged before it is sent again", () => {
  const { channel, log, sent } = channelOf({ cautious: true, sentBefore: 12 });
  channel.linked(0);
  for (const item of ["a", "b", "c"]) channel.offer(item, 1);
  assert.equal(channel.handleAck(13, 1, true), false, "this start has not sent it");
  assert(channel.handleAck(12, 1, true));
  assert.deepEqual(log, ["+a", "+b"]);
  assert.deepEqual(sent(1), ["c@12"]);
});

const notice = fc.record<Notice>({
  kind: fc.constantFrom(
    "announce",
    "ack",
    "unhandled",
    "unable",
    "refused",
    "invalid",
    "probe",
    "dropped",
    "stale",
    "expired",
    "full",
    "room",
    "final",
    "busy",
  ),
  space: fc.constantFrom("volatile", "durable"),
  lane: fc.constantFrom(...lanes),
  epoch: fc.bigInt(0n, 2n ** 64n - 1n),
  sequence: fc.maxSafeNat(),
}, { noNullPrototype: true });

const hex = (bytes: Uint8Array) => bytes.toHex();

Deno.test("notices have these bytes", () => {
  const epoch = 0x0102030405060708n;
  const one = (
    kind: Notice["kind"],
    space: Notice["space"],
    lane: Notice["lane"],
    at: number,
  ) => hex(encodeNotices([{ kind, space, lane, epoch, sequence: at }]));
  assert.equal(one("announce", "volatile", "critical", 1), "0001020304050607080000000000000001");
  assert.equal(one("ack", "volatile", "normal", 256), "1201020304050607080000000000000100");
  assert.equal(one("unhandled", "volatile", "high", 7), "2101020304050607080000000000000007");
  assert.equal(one("unable", "durable", "low", 9), "3701020304050607080000000000000009");
  assert.equal(one("refused", "volatile", "normal", 3), "4201020304050607080000000000000003");
  assert.equal(one("invalid", "volatile", "normal", 3), "5201020304050607080000000000000003");
  assert.equal(
    one("ack", "durable", "critical", Number.MAX_SAFE_INTEGER),
    "140102030405060708001fffffffffffff",
  );
});

Deno.test("notices survive the wire, and sixty of them fit into 1 KiB", () => {
  fc.assert(fc.property(fc.array(notice, { minLength: 1, maxLength: maxNotices }), (notices) => {
    const bytes = encodeNotices(notices);
    assert(bytes.length <= 1024);
    assert.deepEqual(decodeNotices(bytes), notices);
  }));
});

Deno.test("what is no payload is refused, and nothing throws", () => {
  assert.equal(decodeNotices(new Uint8Array(0)), undefined);
  assert.equal(decodeNotices(new Uint8Array(16)), undefined);
  assert.equal(decodeNotices(new Uint8Array(61 * 17)), undefined);
  const known = encodeNotices([
    { kind: "ack", space: "volatile", lane: "low", epoch: 1n, sequence: 2 },
  ]);
  const reserved = known.slice();
  reserved[0] |= 0x08;
  assert.equal(decodeNotices(reserved), undefined);
  const huge = known.slice();
  huge[9] = 0x20;
  assert.equal(decodeNotices(huge), undefined);
  fc.assert(
    fc.property(fc.uint8Array({ maxLength: 200 }), (bytes) => {
      const notices = decodeNotices(bytes);
      if (notices === undefined || notices.length === 0) return;
      assert.deepEqual(decodeNotices(encodeNotices(notices)), notices);
    }),
    { numRuns: 2000 },
  );
});

Deno.test("notices that are no notices are mistakes of ours", () => {
  const sound: Notice = { kind: "ack", space: "durable", lane: "low", epoch: 1n, sequence: 2 };
  assert.throws(() => encodeNotices([]), RangeError);
  assert.throws(() => encodeNotices(new Array(61).fill(sound)), RangeError);
  for (const sequence of [-1, 1.5, 2 ** 53]) {
    assert.throws(() => encodeNotices([{ ...sound, sequence }]), RangeError);
  }
});
