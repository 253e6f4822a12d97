/** Which of 30 hosts a node watches closely. All of them host the logs `a` and `b`. */
import assert from "node:assert/strict";
import { PingSchedule } from "./ping_schedule.ts";

const names = Array.from({ length: 30 }, (_, at) => `h${at}`);

function scheduleOf(self: string, further = []) {
  const schedule = new PingSchedule(self);
  const others = names.filter((it) => it !== self);
  schedule.tick([
    ...others.map((node) => ({ node, logs: new Map([["a", 1], ["b", 1]]) })),
    ...further,
  ]);
  return schedule;
}

Deno.test("every host has eight observers, however many logs they share", () => {
  for (const node of names) {
    assert.equal(names.filter((it) => it !== node && scheduleOf(it).isWatched(node)).length, 8);
  }
});

Deno.test("a host of another log does not rely on observers that do not know it", () => {
  const apart = { node: "z", logs: new Map([["c", 1]]) };
  for (const node of names) assert.ok(scheduleOf(node, [apart]).isWatched("z"));
});
