import assert from "node:assert/strict";
import { alive, Bench, carry, verdict } from "./testing.ts";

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

/** Returns how long a fully confirmed suspicion lasts after so many members have refuted one. */
function suspicionSeconds(size: number, refuters: number): number {
  const bench = clusterOf(size);
  for (let host = 2; host < 2 + refuters; host++) {
    bench.hear(verdict("suspect", `m${host}`, "m20"));
    bench.hear(alive(`m${host}`, host, 2));
  }
  const sinceMs = bench.nowMs;
  for (const accuser of ["m2", "m3", "m4", "m5"]) bench.hear(verdict("suspect", "m20", accuser));
  while (bench.state("m20") === "suspect") bench.run(100);
  return Math.round((bench.nowMs - sinceMs) / 1000);
}

Deno.test("in a large cluster, false alarms lengthen suspicions up to a bound", () => {
  assert.deepEqual([0, 2, 4, 9, 15].map((it) => suspicionSeconds(100, it)), [8, 8, 16, 36, 36]);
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
