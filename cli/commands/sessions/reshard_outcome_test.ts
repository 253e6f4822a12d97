import assert from "node:assert/strict";
import { outcomeOf } from "./reshard_outcome.ts";

const layout = (shards) => ({ shards, partitioned: false });
const report = (from, to, phase = "checked") => ({ from: layout(from), to: layout(to), phase });
const outcome = (shards, rest = {}) =>
  outcomeOf("user", report(5, 8), { ...layout(shards), ...rest })?.phase;

Deno.test("a resharding has succeeded even if another follows at once", () => {
  const own = { report: report(5, 8, "done"), hasEnded: true };
  assert.equal(outcome(7, { run: own }), "done");
  assert.equal(outcome(8, { run: own, resharding: layout(7) }), "done");
  assert.equal(outcome(7, { run: { report: report(8, 7), hasEnded: false } }), "indexing");
});

Deno.test("after a restart of its node, the records tell how a resharding has ended", () => {
  assert.equal(outcome(5, { resharding: layout(8) }), undefined);
  assert.equal(outcome(8), "indexing");
  assert.throws(() => outcome(5), /keeps its 5 shards: its node has stopped/);
  assert.throws(() => outcome(7), /another resharding has given "user" 7 shards/);
});
