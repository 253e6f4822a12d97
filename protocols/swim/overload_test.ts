import assert from "node:assert/strict";
import { ack, alive, Bench, carry, verdict } from "../../tests/doubles/protocols/swim.ts";

function clusterOf(size: number, config = {}): Bench {
  const bench = new Bench({ streamFallback: false, deafPeriods: 0, ...config });
  bench.meet(...Array.from({ length: size - 1 }, (_, at) => `m${at + 2}`));
  return bench;
}

/** Counts the packets of broadcasts alone in 10 s of constant news, if every timer is this late. */
function gossipPackets(bench: Bench, lateMs: number): number {
  const untilMs = bench.nowMs + 10_000;
  for (let incarnation = 2; bench.nowMs < untilMs; incarnation++) {
    bench.hear(alive("m2", 2, incarnation, `${incarnation}`));
    bench.nowMs = bench.machine.nextTimerMs! + lateMs;
    bench.machine.handleTimer(bench.nowMs);
  }
  const probes = ["ping", "indirectPing"];
  return bench.packets.filter(({ messages }) => !probes.includes(messages[0].type)).length;
}

Deno.test("a member of a large cluster gossips less while its timers are late", () => {
  const punctual = gossipPackets(clusterOf(40), 0);
  assert.ok(punctual >= 140, `${punctual} packets`);
  assert.ok(gossipPackets(clusterOf(40), 5) >= 140);
  const late = gossipPackets(clusterOf(40), 60);
  assert.ok(late >= 27 && late <= 45, `${late} packets`);
  assert.ok(gossipPackets(clusterOf(10), 60) >= 120, "a small cluster");
  assert.ok(gossipPackets(clusterOf(40, { falseAlarmPeriods: 0 }), 60) >= 120, "turned off");
});

/** Has so many members refute a suspicion. */
function refute(bench: Bench, refuters: number): void {
  for (let host = 2; host < 2 + refuters; host++) {
    bench.hear(verdict("suspect", `m${host}`, "m20"));
    bench.hear(alive(`m${host}`, host, 2));
  }
}

/** Returns how long a fully confirmed suspicion lasts after so many members have refuted one. */
function suspicionSeconds(size: number, refuters: number): number {
  const bench = clusterOf(size);
  refute(bench, refuters);
  return secondsToVerdict(bench);
}

Deno.test("in a large cluster, false alarms lengthen suspicions up to a bound", () => {
  assert.deepEqual([0, 2, 4, 9, 15].map((it) => suspicionSeconds(100, it)), [8, 8, 24, 48, 48]);
  assert.equal(suspicionSeconds(20, 9), suspicionSeconds(20, 0));
});

Deno.test("a newcomer does not repeat a large cluster's members, but a member of another does", () => {
  const queuedAfterJoin = (size: number, hasCompany: boolean) => {
    const self = { name: "new", ip: Uint8Array.of(10, 0, 0, 200), port: 7946 };
    const newcomer = new Bench({}, { self });
    if (hasCompany) newcomer.hear(alive("friend", 201));
    newcomer.machine.join(["10.0.0.1:7946"], newcomer.nowMs);
    carry(newcomer.streams[0], clusterOf(size));
    return newcomer.machine.queued;
  };
  assert.equal(queuedAfterJoin(100, false), 1);
  assert.equal(queuedAfterJoin(100, true), 102);
  assert.equal(queuedAfterJoin(10, false), 11);
});

/** Has four members accuse `m20`, and returns the seconds until it is declared dead. */
function secondsToVerdict(bench: Bench, meanwhile: () => void = () => {}): number {
  const sinceMs = bench.nowMs;
  for (const accuser of ["m2", "m3", "m4", "m5"]) bench.hear(verdict("suspect", "m20", accuser));
  meanwhile();
  while (bench.state("m20") === "suspect") runAnswered(bench, 100);
  return Math.round((bench.nowMs - sinceMs) / 1000);
}

/** Advances the clock and answers the probes, so that local health stays good. */
function runAnswered(bench: Bench, ms: number): void {
  bench.run(ms);
  for (const { to, messages } of bench.packets.splice(0)) {
    for (const { type, sequence } of messages) {
      if (type === "ping") bench.machine.handlePacket(ack(sequence), to, bench.nowMs);
    }
  }
}

Deno.test("false alarms that arrive during a suspicion lengthen it", () => {
  const bench = clusterOf(100);
  assert.equal(secondsToVerdict(bench, () => refute(bench, 4)), 24);
});

function newcomer(): Bench {
  const self = { name: "new", ip: Uint8Array.of(10, 0, 0, 200), port: 7946 };
  const bench = new Bench({ streamFallback: false, deafPeriods: 0 }, { self });
  bench.machine.join(["10.0.0.1:7946"], bench.nowMs);
  return bench;
}

Deno.test("for its first 30 s in a large cluster, a member leaves early verdicts to the others", () => {
  const secondsAfter = (ms: number) => {
    const bench = newcomer();
    carry(bench.streams[0], clusterOf(100));
    for (let at = 0; at < ms; at += 100) runAnswered(bench, 100);
    return secondsToVerdict(bench);
  };
  assert.deepEqual([0, 30_000].map(secondsAfter), [48, 8]);
});

Deno.test("a newcomer that knows members only by gossip asks one of them, and is slow to judge", () => {
  const bench = newcomer();
  for (const host of [2, 3, 4, 5, 20]) bench.hear(alive(`m${host}`, host));
  runAnswered(bench, 100);
  assert.equal(bench.streams.length, 2);
  assert.equal(secondsToVerdict(bench), 19);
  carry(bench.streams.at(-1)!, clusterOf(10));
  const { length } = bench.streams;
  for (let at = 0; at < 200; at++) runAnswered(bench, 100);
  assert.ok(bench.streams.length <= length + 1, "only the periodic push/pull remains");
});

Deno.test("a join gets more time only after the seed has accepted one and not answered it", () => {
  const nextTimeoutMs = (isAccepted: boolean) => {
    const { machine, streams, nowMs } = newcomer();
    const [{ to, deadlineMs }] = streams;
    if (isAccepted) streams[0].handleConnected(nowMs);
    streams[0].handleClosed("timed out", deadlineMs);
    machine.join([to], deadlineMs);
    return streams[1].deadlineMs - deadlineMs;
  };
  assert.deepEqual([false, true].map(nextTimeoutMs), [10_000, 40_000]);
});

Deno.test("inbound streams get more time for a minute after one has timed out", () => {
  const { machine, nowMs } = clusterOf(10);
  const timeoutAt = (ms: number) => machine.accept("10.0.0.9:1", ms)!.deadlineMs - ms;
  const stream = machine.accept("10.0.0.9:1", nowMs)!;
  const endMs = stream.deadlineMs;
  stream.handleClosed("timed out", endMs);
  assert.deepEqual([endMs, endMs + 60_000].map(timeoutAt), [40_000, 10_000]);
});
