import assert from "node:assert/strict";
import { startDeno } from "./processes.ts";
import { waitFor } from "./wait.ts";

const soon = { timeoutMs: 20 };

Deno.test("waitFor returns the first accepted value, and treats an error as not yet", async () => {
  let calls = 0;
  const read = () => ++calls === 2 ? assert.fail("down") : calls;
  assert.equal(await waitFor("three", read, (count) => count >= 3), 3);
});

Deno.test("a timeout shows the last value or error, even if an attempt hangs", async () => {
  await assert.rejects(
    waitFor("a leader", () => ({ leader: null }), (it) => it.leader, soon),
    /waiting for a leader\.\nLast value: \{ leader: null \}/,
  );
  await assert.rejects(waitFor("it", () => assert.fail("refused"), Boolean, soon), /refused/);
  await assert.rejects(waitFor("it", () => new Promise(() => {}), Boolean, soon), /did not return/);
});

Deno.test("a timeout shows the logs of the processes that the test still holds", async () => {
  const failure = () => waitFor("it", () => false, Boolean, soon).catch((it) => it.message);
  {
    await using child = startDeno(["eval", 'console.error("disk full")']);
    await child.ended();
    assert.match(await failure(), /--- log of .*\ndisk full/);
  }
  assert.doesNotMatch(await failure(), /disk full/);
});
