import assert from "node:assert/strict";
import { releaseOfHello, releaseOfTags } from "./release.ts";

Deno.test("a node's release is what it states, and the oldest if it states none", () => {
  assert.deepEqual([{}, { extensions: { release: "12" } }].map(releaseOfHello), [1, 12]);
  assert.equal(releaseOfTags({ "gen": "1", "mycnet.rel": "4" }), 4);
});

Deno.test("a release that is not a positive integer is ignored", () => {
  for (const text of ["", "0", "-4", "4.5", "1e9", "four", "9".repeat(400)]) {
    assert.equal(releaseOfTags({ "gen": "1", "mycnet.rel": text }), undefined, text);
  }
});
