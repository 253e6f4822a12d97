import assert from "node:assert/strict";
import { awaitStop } from "./leave.ts";

const copying = { state: "ready", leaveProgress: "handing over 1 shard" };

/** Follows a node that gives these reports, one a second, and is silent afterwards. */
async function follow(...reports): Promise<string[]> {
  let nowMs = 0;
  const notes = [];
  const host = { now: () => nowMs, sleep: () => void (nowMs += 1000) };
  const context = { out: { note: (it) => notes.push(it) }, runtime: { host } };
  await awaitStop(context, "x", copying.leaveProgress, () => reports.shift());
  return notes;
}

Deno.test("leave waits through a long copy and a missed report", async () => {
  const notes = await follow(undefined, ...Array(300).fill(copying), { state: "draining" });
  assert.deepEqual(notes, ['"x" is handing over 1 shard.']);
});

Deno.test("a node that falls silent or refuses during its handover has not left", async () => {
  await assert.rejects(follow(), /stopped answering while it was handing over/);
  await assert.rejects(follow(copying, { state: "ready", leaveRefusal: "no room" }), /no room/);
});

Deno.test("leave also waits for what moves after the drain", async () => {
  const notes = await follow(...Array(300).fill({ state: "drained", holdings: "a region" }));
  assert.deepEqual(notes, ['"x" is handing over a region.']);
});
