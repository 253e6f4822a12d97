import assert from "node:assert/strict";
import { encode } from "../codec/mod.ts";
import { timerFromTuple, timerToTuple, type TimerTuple } from "./mod.ts";

const input = Uint8Array.of(1);

Deno.test("each field of a timer has its place in the tuple", () => {
  const tuple: TimerTuple = ["t", 1, "m", input, 2, [3, 4, 5], [6, 7, "a"], [8, 9, "parked"]];
  assert.deepEqual(timerFromTuple(tuple), {
    name: "t",
    due: 1,
    method: "m",
    input,
    failures: 2,
    policy: { everyMs: 3, start: 4, attempts: 5 },
    origin: { version: 6, strippedFields: 7, sentFields: "a" },
    losses: { count: 8, due: 9, state: "parked" },
  });
});

Deno.test("every stored form of a timer is encoded again to the same bytes", () => {
  const start = ["t", 1, "m", input, 2] as const;
  const tuples: TimerTuple[] = [
    start,
    [...start, [3, 4, 5]],
    [...start, undefined, undefined],
    [...start, undefined, [6, 7]],
    [...start, [3, 4, 5], [6, 7, "a"]],
    [...start, undefined, undefined, [8, 9, "running"]],
    [...start, [3, 4, 5], [6, 7], [8, 9, "parked"]],
  ];
  for (const tuple of tuples) {
    assert.deepEqual(encode(timerToTuple(timerFromTuple(tuple))), encode(tuple));
  }
});
