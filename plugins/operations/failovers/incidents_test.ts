import assert from "node:assert/strict";
import type { Takeover } from "../../../core/contracts/failover.ts";
import { type Incident, Incidents, maxIncidents } from "./incidents.ts";
import { maxMoves } from "./limits.ts";

function setUp() {
  const reported = new Set<Incident>();
  const incidents = new Incidents("a", (it) => reported.add(it));
  const moves = () => [...reported].map(({ report }) => report.moves.map((it) => it.name));
  return { incidents, reported, moves };
}

const lock = (name: string, heldSince: number): Takeover => ({
  from: "b",
  kind: "locks",
  name,
  tentative: true,
  heldSince,
});

Deno.test("a suspicion that passes is not reported, whatever moved meanwhile", () => {
  const { incidents, moves } = setUp();
  incidents.add(lock("released", 0), 50);
  incidents.suspect("b", 1, "slow", 100);
  incidents.add({ from: "b", kind: "calls", name: "shop", tentative: true }, 150);
  incidents.recover("b", 1, 200);
  assert.deepEqual(moves(), []);
});

Deno.test("after a quick restart, only the locks of the earlier process count", () => {
  const { incidents, moves } = setUp();
  incidents.suspect("b", 1, "link lost", 100);
  incidents.recover("b", 2, 600);
  incidents.add(lock("new", 700), 800);
  incidents.add(lock("old", 50), 10_000);
  assert.deepEqual(moves(), [["old"]]);
});

Deno.test("a region that moves before the first sign dates the failure", () => {
  const { incidents, reported, moves } = setUp();
  const region = (name: string) => ({ from: "b", kind: "regions", name, tentative: true } as const);
  incidents.add(region("long ago"), 1000);
  incidents.add(region("recent"), 20_000);
  incidents.fail("b", 1, "dead", 21_000);
  assert.deepEqual(moves(), [["recent"]]);
  assert.equal([...reported][0].report.detectedAt, 20_000);
});

Deno.test("a takeover of a shard confirms a sign, in either order, but is none itself", () => {
  const { incidents, moves } = setUp();
  incidents.add({ from: "b", kind: "sessions", name: "cart/1" }, 0);
  incidents.add(lock("released", 0), 500);
  assert.deepEqual(moves(), []);
  incidents.suspect("b", 1, "silent", 1000);
  incidents.suspect("c", 1, "silent", 1000);
  incidents.add({ from: "c", kind: "sessions", name: "cart/2" }, 1500);
  assert.deepEqual(moves(), [["cart/1"], ["cart/2"]]);
});

Deno.test("a goodbye withdraws an incident that has just begun", () => {
  const { incidents, reported } = setUp();
  incidents.fail("b", 1, "link lost", 0);
  incidents.leave("b", 10);
  assert.deepEqual([...reported].map((it) => it.isConfirmed), [false]);
});

Deno.test("moves and incidents are bounded", () => {
  const { incidents, reported } = setUp();
  incidents.fail("b", 1, "dead", 0);
  for (let n = 0; n < 500; n++) incidents.add({ from: "b", kind: "shards", name: `l/${n}` }, n);
  const [{ report }] = reported;
  assert.deepEqual([report.moves.length, report.held, report.lastAt], [
    maxMoves,
    { shards: 500 },
    499,
  ]);
  for (let n = 0; n < maxIncidents; n++) incidents.suspect(`n${n}`, 1, "slow", 600);
  assert.notEqual(incidents.suspect("b", 1, "slow", 700).report, report);
});
