import assert from "node:assert/strict";
import fc from "fast-check";
import { recordRow, sessionOfRow } from "./record.ts";

Deno.test("a record's row gives its key back, with or without escapes", () => {
  const unit = fc.constantFrom("a", " ", '"', "\\", "\n", "é", "😀", "\u2028", "\ud800");
  fc.assert(fc.property(fc.string({ unit }), (key) => {
    const row = recordRow(key);
    recordRow(`${key}.`); // The latest row is remembered.
    assert.equal(sessionOfRow(row), key);
  }));
});
