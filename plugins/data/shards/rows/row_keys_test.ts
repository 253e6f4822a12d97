import { recordRow } from "@mycnet/protocols/sessions";
import assert from "node:assert/strict";
import fc from "fast-check";
import { keyOfRecord } from "./row_keys.ts";

Deno.test("a record's row gives its key back, with or without escapes", () => {
  const unit = fc.constantFrom("a", " ", '"', "\\", "\n", "é", "😀", "\u2028", "\ud800");
  fc.assert(fc.property(fc.string({ unit }), (key) => {
    assert.equal(keyOfRecord(recordRow(key)), key);
  }));
});
