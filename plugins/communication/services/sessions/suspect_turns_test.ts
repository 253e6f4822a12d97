import assert from "node:assert/strict";
import { SuspectTurn } from "./suspect_turns.ts";

const link = { peer: { id: "a", generation: 1 }, open: () => ({ reset() {} }) };

Deno.test("a turn that was given up does not wake its call, which would skip its pause", async () => {
  let wakes = 0;
  for (const isGivenUp of [true, false]) {
    const turn = new SuspectTurn(link, link, "limited", () => wakes++);
    turn.accepted();
    if (isGivenUp) turn[Symbol.dispose]();
    await Promise.resolve();
    assert.equal(wakes, isGivenUp ? 0 : 1);
  }
});
