// Each drill of the demo runs to its end, and leaves nothing behind.
import assert from "node:assert/strict";
import type { Verdict } from "../../../cli/demo/timeline.ts";
import { startMycnet, tempFolder } from "../../harness/processes.ts";
import { assertNothingLeft } from "./demo_fixture.ts";

const drills: readonly [flag: string, name: string, verdict: RegExp][] = [
  [
    "disaster",
    "a cluster is recovered from a rhizomorph, a seed, a key and a backup",
    /^Recovered: /,
  ],
  [
    "memory",
    "a region continues from its last commit, over two kills",
    /^Nothing committed was lost/,
  ],
  ["sessions", "transfers keep their total, over four kills", /^The total is still 8000, /],
  ["queues", "every job is completed once, over five kills", /^All 10000 jobs were completed once/],
  [
    "workflows",
    "each order is booked or refunded, over two kills and a deploy",
    /^Every order is settled: .* [1-9]\d* of them by version 2, and [1-9]/,
  ],
  ["backup", "a restored cluster has the same total", /^The total is still 1000000, /],
  ["partition", "the leader's side is cut off, and only the majority continues", /^Consistent: /],
  ["network", "one of two networks is cut, and no call fails", /^No call failed: /],
];

for (const [flag, name, verdict] of drills) {
  Deno.test(`demo --${flag}: ${name}`, async () => {
    await using folder = await tempFolder();
    await using demo = startMycnet(["demo", `--${flag}`, "--json"], {
      env: { TMPDIR: folder.path },
      patienceMs: 240_000,
    });
    const { text } = await demo.event<{ text: string }>("verdict");
    assert.match(text, verdict);
    assert.equal((await demo.ended()).code, 0);
    await assertNothingLeft(folder.path);
  });
}

Deno.test("a rack dies in the demo, three servers at once: every call is answered, and all return", async () => {
  await using folder = await tempFolder();
  await using demo = startMycnet(["demo", "--rack", "--json"], {
    env: { TMPDIR: folder.path },
    patienceMs: 240_000,
  });
  const verdict = await demo.event<Verdict>("verdict");
  const { ok, problems, killed, made, answered, failed, timeline } = verdict;
  assert.deepEqual(problems, []);
  assert.equal(ok, true);
  assert.deepEqual(killed, ["fern", "moss", "reed"]);
  assert.ok(made > 0);
  assert.equal(answered, made);
  assert.equal(failed, 0);
  assert.deepEqual(timeline.map((it) => it.moment), [
    "kill",
    "noticed",
    "rerouted",
    "suspected",
    "dead",
    "restarted",
    "back",
  ]);
  assert.equal((await demo.ended()).code, 0);
  await assertNothingLeft(folder.path);
});
