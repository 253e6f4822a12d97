import assert from "node:assert/strict";
import { releaseOfHello, releaseOfTags } from "./release.ts";

Deno.test("a node's release is what it states, or else what it offers", () => {
  const seen = "10.0.0.1:7000";
  const hellos = [{}, { seen }, { seen, extensions: { adapt: "1" } }, {
    extensions: { release: "12" },
  }];
  assert.deepEqual(hellos.map(releaseOfHello), [1, 2, 3, 12]);
  const tags = [{ ver: "0.1.0" }, { ver: "0.1.0", gen: "1" }, { "gen": "1", "mycnet.rel": "4" }];
  assert.deepEqual(tags.map(releaseOfTags), [1, undefined, 4]);
});

Deno.test("a release that is not a positive integer is ignored", () => {
  for (const text of ["", "0", "-4", "4.5", "1e9", "four", "9".repeat(400)]) {
    assert.equal(releaseOfTags({ "gen": "1", "mycnet.rel": text }), undefined, text);
  }
});
