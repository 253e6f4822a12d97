/** Code as it was written against earlier releases: it must type-check and behave as it did. */
import assert from "node:assert/strict";
import { ReceiveLane, type SenderLanes, Senders, SendLane } from "./delivery/mod.ts";
import type { SendLaneHandler, SendLaneOptions } from "./delivery/mod.ts";
import { checkDescription, type Checked, type NodeDescription } from "./identity.ts";
import {
  defaultLimits,
  type LinkHandler,
  type LinkHealth,
  type LinkLimits,
  LinkMachine,
  type ResetCode,
  StreamMap,
} from "./link/mod.ts";
import { bytes, node, options, Recorder } from "./link/testing.ts";
import {
  CardStore,
  FrameWriter,
  LargeFrame,
  messageTypes,
  noFields,
  PrefixReader,
  SerfMachine,
  type Swim,
  SwimMachine,
  swimPresets,
  Vivaldi,
} from "./mod.ts";
import * as protocols from "./mod.ts";

const call = messageTypes["service.call"];

/** A handler with `roundTrip` and without `checked`. */
class OldHandler implements LinkHandler {
  readonly roundTrips: number[] = [];
  readonly statuses: LinkHealth[] = [];
  up() {}
  message() {}
  request(): undefined {}
  response() {}
  failure() {}
  item() {}
  end() {}
  reset() {}
  writable() {}
  ack() {}
  goodbye() {}
  lost() {}
  closed() {}
  health(status: LinkHealth) {
    this.statuses.push(status);
  }
  roundTrip(ms: number) {
    this.roundTrips.push(ms);
  }
}

/** Links a machine that has the given handler to a peer that records its events. */
function connect(handler: LinkHandler, limits: Partial<LinkLimits> = {}) {
  const events = new Recorder();
  const link = new LinkMachine(options("dialer", { limits }), handler, 0);
  const peer = new LinkMachine(options("acceptor"), events, 0);
  const carry = (from: LinkMachine, to: LinkMachine, nowMs: number) => {
    for (let output; (output = from.takeOutput()) !== undefined; from.giveBack(output)) {
      to.handleBytes(output, nowMs);
    }
  };
  const flush = (nowMs = 0) => {
    carry(link, peer, nowMs);
    carry(peer, link, nowMs);
  };
  /** Runs the next check, which is answered after `ms`. */
  const check = (ms: number) => {
    const nowMs = link.nextTimerMs!;
    link.handleTimer(nowMs);
    flush(nowMs + ms);
  };
  flush();
  flush();
  assert.deepEqual(events.take(), [["up", "a"]]);
  return { link, peer, events, flush, check };
}

Deno.test("the commands of streams work on the link machine itself", () => {
  const ours = new Recorder();
  const { link, peer, events, flush } = connect(ours);
  ours.take();
  link.send(call, noFields, bytes("message"));
  const [a, b, c] = [true, false, false].map((up) => link.open(call, noFields, bytes("?"), up, 0));
  assert.equal(link.item(a, bytes("item")), true);
  link.end(a);
  link.reset(c, "cancelled" satisfies ResetCode);
  assert.deepEqual([link.exchanges, link.full, link.referencedBytes], [2, false, 16 * 1024]);
  flush();
  assert.deepEqual(
    events.take().map(([name]) => name),
    ["message", "request", "request", "request", "item", "end", "reset"],
  );
  peer.respond(a, noFields, bytes("yes"));
  peer.fail(b, noFields, bytes("no"));
  flush();
  assert.deepEqual(ours.take(), [["response", a, "yes"], ["failure", b, "no"]]);
});

Deno.test("grant and widen give the sender credit", () => {
  const ours = new Recorder();
  const { link, peer, flush } = connect(ours);
  const window = new Uint8Array(defaultLimits.streamWindowBytes);
  const stream = link.open(call, noFields, bytes("?"), true, 0);
  for (const give of ["grant", "widen"] as const) {
    assert.equal(link.item(stream, window), false);
    flush();
    ours.take();
    peer[give](stream, window.length);
    flush();
    assert.deepEqual(ours.take(), [["writable", stream]], give);
  }
});

Deno.test("an old handler hears round trips, and a slow link is degraded until it recovers", () => {
  const handler = new OldHandler();
  const { maxRequestBytes: _, ...old } = defaultLimits;
  const { check } = connect(handler, { ...old, degradedRoundTripMs: 40 } satisfies LinkLimits);
  check(48);
  check(0);
  check(0);
  assert.deepEqual(handler.roundTrips, [48, 42, 36.75]);
  assert.deepEqual(handler.statuses, ["degraded"]);
  check(0);
  check(0);
  assert.deepEqual(handler.statuses, ["degraded", "healthy"]);
});

Deno.test("only an old handler's link is degraded by a slow peer and closed by a silent one", () => {
  const outcomes = [new OldHandler(), new Recorder()].map((handler) => {
    const { link, check } = connect(handler);
    check(200);
    const slow = link.health;
    while (link.counters.missedPings < 3) link.handleTimer(link.nextTimerMs!);
    return [slow, link.state];
  });
  assert.deepEqual(outcomes, [["degraded", "closed"], ["healthy", "up"]]);
});

Deno.test("only an old handler's superseded link stops draining after drainTimeoutMs", () => {
  const states = [new OldHandler(), new Recorder()].map((handler) => {
    const { link, check } = connect(handler, { drainTimeoutMs: 100 });
    link.open(call, noFields, bytes("never answered"), false, 0);
    link.goodbye("superseded", "", 0);
    for (let i = 0; i < 3 && link.state !== "closed"; i++) check(1);
    return link.state;
  });
  assert.deepEqual(states, ["closed", "draining"]);
});

Deno.test("channels work under the name of lanes", () => {
  const senders = new Senders(1, () => false);
  const first: SenderLanes = senders.announced("a", 1, 1n, 2, 7)!;
  const lane: ReceiveLane = first.lanes[2]!;
  assert.ok(lane instanceof ReceiveLane);
  assert.equal(lane.judge(7), "next");
  senders.announced("b", 1, 1n, 2, 7);
  assert.deepEqual([senders.size, first.retired], [1, true]);

  const limits: SendLaneOptions = {
    first: 1,
    retries: 1,
    maxMessages: 8,
    maxBytes: 64,
    minRetryMs: 1,
    maxRetryMs: 1,
    cautious: false,
    sentBefore: 1,
    random: () => 0,
  };
  const handler: SendLaneHandler<string> = { acknowledged() {}, gaveUp() {} };
  const sending: SendLane<string> = new SendLane<string>(limits, handler);
  for (const message of ["x", "y", "z"]) sending.offer(message, 1);
  sending.linked(0);
  assert.deepEqual([sending.poll(0), sending.unsent], ["x", 2]);
});

Deno.test("a lane takes a large frame that was already built", () => {
  const frame = [2, 0x0100, call, bytes("prefix"), bytes("body")] as const;
  const [old, current] = [new FrameWriter(), new FrameWriter()];
  old.lanes[2].refer(new LargeFrame(...frame));
  current.lanes[2].refer(...frame);
  assert.deepEqual(old.take()!, current.take()!);
});

Deno.test("the smaller deprecated members still answer", () => {
  const checked: Checked<NodeDescription> = checkDescription(node("a"));
  assert.ok(checked.ok);
  const map = new StreamMap<string>();
  map.set(3, "three");
  assert.deepEqual([map.take(3), map.size], ["three", 0]);
  const prefix = new PrefixReader();
  assert.ok(prefix.knownKind);
  prefix.kind = 7;
  assert.ok(!prefix.knownKind);

  const random = () => 0.5;
  const vivaldi = new Vivaldi(random);
  const serf = new SerfMachine({ name: "a", tags: {}, random }, { event() {} });
  assert.deepEqual(serf.coordinate, vivaldi.coordinate);
  vivaldi.update("b", { ...vivaldi.coordinate, height: NaN }, 10);
  assert.equal(vivaldi.resets, 1);

  const cards = new CardStore();
  const self = { name: "a", ip: Uint8Array.of(10, 0, 0, 1), port: 7946, meta: serf.meta };
  const machine = new SwimMachine(
    { self, config: swimPresets.default, random, cards },
    { packet() {}, open() {}, event() {} },
    0,
  );
  assert.equal(cards.nameText(cards.findName("a")), "a");
  assert.ok(machine.viewBytes > 0);
  const swim: Swim = machine;
  assert.equal(swim.forget("a"), false);
  swim.stop();
  assert.deepEqual([swim.status, swim.size, swim.member("a")?.name], ["stopped", 1, "a"]);
});

Deno.test("renamed exports keep their old names", () => {
  assert.equal(protocols.CardStore, protocols.MemberRecordPool);
  assert.equal(protocols.Guesses, protocols.FailedAttemptLimiter);
  assert.equal(protocols.takenOver, protocols.promoteBackup);
  assert.equal(protocols.Turns, protocols.LaneScheduler);
  assert.equal(protocols.UsualTime, protocols.LatencyQuantile);
});
