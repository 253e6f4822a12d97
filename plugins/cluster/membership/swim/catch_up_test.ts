import assert from "node:assert/strict";
import { memberEvent } from "../../../../core/contracts/membership.ts";
import { FakeHost } from "../../../../tests/doubles/kernel.ts";
import { catchUpAfterJoins } from "./catch_up.ts";

async function pushPullsAfter(joins: number, gapMs: number): Promise<number> {
  const host = new FakeHost();
  let pushPulls = 0;
  using _catchUp = catchUpAfterJoins(host, () => pushPulls++);
  for (let i = 0; i < joins; i++) {
    host.emit(memberEvent, { type: "joined", member: { id: `n${i}` } });
    await host.advance(gapMs);
  }
  await host.advance(60_000);
  return pushPulls;
}

Deno.test("a burst of joins causes three push/pulls, and few or slow joins cause none", async () => {
  assert.equal(await pushPullsAfter(200, 1000), 3);
  assert.equal(await pushPullsAfter(15, 10), 0);
  assert.equal(await pushPullsAfter(200, 5000), 0);
});
