import assert from "node:assert/strict";
import { momentsOf } from "./moments.js";

/** Takes lines of "seconds witness type node [record]". Returns the moments, oldest first. */
function story(...lines: string[]): string[] {
  const events = lines.map((line) => {
    const [seconds, seenBy, type, node, record] = line.split(" ");
    return { id: line, at: Number(seconds) * 1000, seenBy, type, node, record };
  });
  return momentsOf(events, () => "").reverse()
    .map((it) => `${it.node} ${it.type} (${[...it.witnesses].sort()})`);
}

const death = [
  "10 a link_down c",
  "10 b link_down c",
  "10.1 a node_degraded c",
  "11 a call_retried c",
  "12 b node_unhealthy c",
  "13 a node_suspected c",
  "17 a node_failed c",
  "17 a failover c f1",
  "20 b node_failed c",
  "21 b node_unhealthy c",
  "25 a failover c f1",
];

Deno.test("one death is one moment, at each of its stages", () => {
  assert.deepEqual(story(...death), ["c node_failed (a,b)"]);
  assert.deepEqual(story("1 a node_degraded c", "2 b node_suspected c"), [
    "c node_suspected (a,b)",
  ]);
});

Deno.test("a death after a recovery is another moment", () => {
  assert.deepEqual(story(...death, "30 a node_recovered c", "31 a node_failed c"), [
    "c node_failed (a,b)",
    "c node_recovered (a)",
    "c node_failed (a)",
  ]);
});

Deno.test("a link that closed long before a death stays a moment of its own", () => {
  assert.deepEqual(story("1 a link_down c", "100 a node_failed c"), [
    "c link_down (a)",
    "c node_failed (a)",
  ]);
});

Deno.test("a node joins once, even if other nodes meet it later", () => {
  const joins = story(
    "0 a node_started a",
    "5 b node_started b",
    "6 b node_joined a",
    "6 a node_joined b",
    "10 a node_joined c",
    "11 c node_started c",
    "90 c node_joined b",
    "90 b node_joined c",
    "100 a node_left b",
    "110 b node_started b",
    "111 a node_joined b",
    "111 b node_joined a",
  ).filter((it) => it.includes("joined"));
  assert.deepEqual(joins, ["b node_joined (a)", "c node_joined (a)", "b node_joined (a)"]);
});

Deno.test("a death is one moment, whichever of its reports comes first", () => {
  const back = ["40 a node_recovered c", "40 b node_recovered c"];
  const expected = ["c node_failed (a,b)", "c node_recovered (a,b)"];
  assert.deepEqual(story("16 b failover c f1", "17 a node_failed c", ...back), expected);
  assert.deepEqual(story("17 a node_failed c", back[0], "40 b node_failed c", back[1]), expected);
});

Deno.test("a failover that is announced after the recovery belongs to the death", () => {
  const events = [
    { at: 17_000, type: "node_failed" },
    { at: 40_000, type: "node_recovered" },
    { at: 45_000, type: "failover", record: "f1", detectedAt: 12_000 },
  ].map((it) => ({ id: it.type, seenBy: "a", node: "c", ...it }));
  assert.deepEqual(momentsOf(events, () => "").map(({ type, record }) => [type, record]), [
    ["node_recovered", undefined],
    ["node_failed", "f1"],
  ]);
});

Deno.test("a node that leaves because it has drained is one moment", () => {
  assert.deepEqual(story("1 a node_left c", "2 c node_drained c"), ["c node_drained (a,c)"]);
});
