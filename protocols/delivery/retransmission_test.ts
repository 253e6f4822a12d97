import assert from "node:assert/strict";
import type { SendChannelOptions } from "./delivery.ts";
import { channelOf } from "./fakes.ts";

/** A channel that sent `items` at time 0, numbered from 10. Its first timeout is 200 ms. */
function inFlight(
  items: readonly string[],
  { reportsDrops, ...options }: Partial<SendChannelOptions> & { reportsDrops?: boolean } = {},
) {
  const { channel, log, sent } = channelOf(options);
  channel.linked(0, reportsDrops);
  for (const item of items) channel.offer(item, 1);
  sent(0);
  /** Fires the timer when it is due, and returns what is sent then. */
  const timeOut = (): string[] => {
    const dueMs = channel.nextTimerMs!;
    channel.handleTimer(dueMs);
    return sent(dueMs);
  };
  return { channel, log, sent, timeOut };
}

const reporting = { reportsDrops: true };

Deno.test("a late acknowledgement causes probes with backoff, and no retransmission", () => {
  const { channel, timeOut } = inFlight(["a", "b"], reporting);
  assert.deepEqual(timeOut(), []);
  assert(channel.probeDue);
  assert.equal(channel.nextTimerMs, 200 + 400);
  assert.deepEqual(timeOut(), []);
  assert.equal(channel.nextTimerMs, 600 + 800);
});

Deno.test("progress ends the backoff of probes", () => {
  const { channel, timeOut } = inFlight(["a", "b"], reporting);
  timeOut();
  channel.handleAck(11, 250, true);
  assert.equal(channel.nextTimerMs, 250 + 4 * 250);
});

Deno.test("progress ends the backoff of retransmissions", () => {
  const { channel, timeOut } = inFlight(["a", "b"]);
  timeOut();
  channel.handleAck(11, 250, true);
  assert.equal(channel.nextTimerMs, 250 + 200);
});

Deno.test("a minute of unanswered probes counts as a drop", () => {
  const { channel, sent, timeOut } = inFlight(["a"], reporting);
  timeOut();
  channel.handleTimer(60_200);
  assert.deepEqual(sent(60_200), ["a@10!"]);
  assert(!channel.probeDue, "the retransmission replaces the probe");
  assert.equal(channel.nextTimerMs, 60_200 + 400, "only the retransmission adds to the backoff");
});

Deno.test("a receiver that answers its probes may take any time", () => {
  const { channel, sent, timeOut } = inFlight(["a"], reporting);
  timeOut();
  channel.handleAck(10, 300, true);
  channel.handleTimer(600_000);
  assert.deepEqual(sent(600_000), []);
});

Deno.test("the silence of an earlier link does not count against the next one", () => {
  const { channel, sent, timeOut } = inFlight(["a"], { ...reporting, retries: 0 });
  timeOut();
  channel.unlinked();
  channel.missed();
  channel.linked(600_000, true);
  channel.offer("b", 1);
  sent(600_000);
  timeOut();
  assert(channel.probeDue);
  assert.equal(channel.size, 1);
});

Deno.test("a drop is retransmitted from the earliest report, one timeout after the first", () => {
  const { channel, timeOut } = inFlight(["a", "b", "c"], reporting);
  timeOut();
  channel.handleDrop(12, 300);
  channel.handleDrop(11, 400);
  channel.handleDrop(12, 450);
  assert.equal(channel.nextTimerMs, 300 + 200);
  assert.deepEqual(timeOut(), ["b@11!", "c@12!"]);
  assert.equal(channel.nextTimerMs, 500 + 400);
  assert.deepEqual(timeOut(), [], "one report causes one retransmission");
});

Deno.test("a drop of what is unsent, or acknowledged since, causes no retransmission", () => {
  const { channel, timeOut } = inFlight(["a", "b"], reporting);
  channel.handleDrop(12, 50);
  assert.equal(channel.nextTimerMs, 200);
  channel.handleDrop(10, 50);
  channel.handleAck(11, 50, true);
  assert.deepEqual(timeOut(), []);
});

Deno.test("a requested resend is sent at once, and uses no attempt", () => {
  const { channel, log, sent, timeOut } = inFlight(["a", "b"], { retries: 1 });
  for (const outside of [9, 12, 13]) channel.handleResend(outside);
  assert.deepEqual(sent(0), []);
  channel.handleResend(11);
  assert.deepEqual(sent(0), ["b@11!"]);
  assert(!channel.mayBeDuplicate, "the first copy was discarded unread");
  assert.deepEqual(timeOut(), ["a@10!", "b@11!"]);
  assert(channel.mayBeDuplicate);
  timeOut();
  assert.deepEqual(log, ["-a retries", "-b retries"]);
});

Deno.test("a retransmission that the link rejects stays due and is not counted", () => {
  const { channel, log, sent, timeOut } = inFlight(["a"], { retries: 2 });
  channel.handleTimer(200);
  channel.poll(200);
  assert.equal(channel.unpoll(false), false);
  assert.equal(channel.retransmitted, 0);
  assert.deepEqual(sent(200), ["a@10!"]);
  assert.deepEqual(timeOut(), ["a@10!"]);
  assert.deepEqual(log, []);
});

Deno.test("a retransmission that can never be sent is skipped, and uses its attempt", () => {
  const { channel, log, sent, timeOut } = inFlight(["a", "b"], { retries: 1 });
  channel.handleTimer(200);
  channel.poll(200);
  assert.equal(channel.unpoll(true), false, "it keeps its sequence number");
  assert.deepEqual(sent(200), ["b@11!"]);
  timeOut();
  assert.deepEqual(log, ["-a retries", "-b retries"]);
});

Deno.test("the round trip is smoothed, and measured from the real transmission", () => {
  const { channel, sent } = inFlight([]);
  channel.offer("a", 1);
  channel.poll(0);
  channel.unpoll(false);
  sent(1000);
  channel.handleAck(11, 1080, true);
  assert.equal(channel.roundTripMs, 80);
  channel.offer("b", 1);
  sent(2000);
  channel.handleAck(12, 2160, true);
  assert.equal(channel.roundTripMs, 90);
});

Deno.test("an abandoned message is no sample of the round trip", () => {
  const { channel, sent } = inFlight(["a"]);
  channel.restarted();
  assert(channel.announceDue, "the receiver must skip it");
  channel.offer("b", 1);
  assert.deepEqual(sent(1000), ["b@11"]);
  channel.handleAck(12, 1030, true);
  assert.equal(channel.roundTripMs, 30);
});

Deno.test("the backoff ends with its messages, and with the receiver's restart", () => {
  for (const ending of ["exhausted", "restarted"]) {
    const { channel, sent, timeOut } = inFlight(["a"], { retries: 1 });
    timeOut();
    if (ending === "exhausted") timeOut();
    else channel.restarted();
    channel.offer("b", 1);
    sent(1000);
    assert.equal(channel.nextTimerMs, 1000 + 200, ending);
  }
});

Deno.test("the timeout runs from the announcement, and from the latest postponement", () => {
  const { channel, sent } = inFlight(["a"]);
  channel.postpone(150);
  assert.equal(channel.nextTimerMs, 350);
  channel.linked(1000);
  assert.equal(channel.nextTimerMs, 1200);
  sent(1100);
  assert.equal(channel.nextTimerMs, 1300);
  channel.handleAck(10, 1100, true);
  assert(!channel.announceDue, "one announcement is enough");
});

Deno.test("nothing is sent without a link, and a failed dial uses an attempt", () => {
  const { channel, log, sent } = inFlight(["a"], { retries: 2 });
  channel.unlinked();
  channel.offer("b", 1);
  assert.deepEqual(sent(0), []);
  channel.missed();
  assert.deepEqual(log, []);
  channel.missed();
  assert.deepEqual(log, ["-a retries"]);
});

Deno.test("a link that replaces a live one gets all that is unacknowledged", () => {
  const { channel, sent } = inFlight(["a"]);
  channel.linked(10);
  channel.handleAck(10, 20, true);
  assert.deepEqual(sent(20), ["a@10!"]);
});

Deno.test("a probe that was due is not sent after its link has ended", () => {
  const { channel, timeOut } = inFlight(["a"], reporting);
  timeOut();
  channel.unlinked();
  assert(!channel.probeDue);
});

Deno.test("a message without attempts left is abandoned if the next link's answer lacks it", () => {
  const { channel, log, sent } = inFlight(["a", "b"], { retries: 0 });
  channel.linked(10);
  channel.handleAck(11, 20, true);
  assert.deepEqual(log, ["+a", "-b retries"]);
  channel.offer("c", 1);
  assert.deepEqual(sent(20), ["c@12"]);
});

Deno.test("the window is whole again once the retransmissions have caught up", () => {
  const { channel, sent, timeOut } = inFlight(["a"]);
  timeOut();
  for (let at = 0; at < 300; at++) channel.offer(`${at}`, 1);
  assert.equal(sent(200).length, 300);
});

Deno.test("only unacknowledged messages are found by their sequence number", () => {
  const { channel } = inFlight(["a", "b"]);
  channel.offer("c", 1);
  channel.handleAck(11, 0, true);
  const found = [11 - 16, 10, 11, 12].map((it) => channel.sent(it));
  assert.deepEqual(found, [undefined, undefined, "b", undefined]);
});

Deno.test("a reused or grown buffer keeps each message's size and attempts", () => {
  const { channel, log, sent, timeOut } = inFlight(["a"], { retries: 0 });
  for (let at = 0; at < 31; at++) channel.offer(`${at}`, at);
  sent(0);
  timeOut();
  assert.equal(log.length, 32);
  assert.equal(channel.bytes, 0);
  channel.offer("new", 1);
  assert.deepEqual(sent(200), ["new@42"]);
  assert(!channel.mayBeDuplicate);
});

Deno.test("a message that leaves the buffer in any way frees its bytes and its reference", () => {
  const ways: Record<string, (channel: ReturnType<typeof channelOf>["channel"]) => void> = {
    withdrawn: (channel) => ["a", "b"].forEach((it) => channel.withdraw(it)),
    dropped: (channel) => channel.dropUnsent(() => {}),
    closed: (channel) => channel.close(),
  };
  for (const [way, remove] of Object.entries(ways)) {
    const { channel } = channelOf();
    channel.offer("a", 3);
    channel.offer("b", 5);
    remove(channel);
    assert.deepEqual([channel.size, channel.bytes, channel.first], [0, 0, undefined], way);
    assert.equal(channel.unacknowledged, 0, way);
  }
});

Deno.test("an empty channel has no first message, also when its buffer has wrapped", () => {
  const { channel } = inFlight(Array.from({ length: 16 }, String));
  channel.handleAck(26, 0, true);
  assert.equal(channel.first, undefined);
});

Deno.test("dropping the unsent messages keeps the sent ones, which a close abandons", () => {
  const { channel, log } = inFlight(["a"]);
  channel.offer("b", 1);
  channel.dropUnsent((item) => log.push(`dropped ${item}`));
  channel.close();
  assert.deepEqual(log, ["dropped b", "-a closed"]);
});
