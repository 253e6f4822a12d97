import assert from "node:assert/strict";
import fc from "fast-check";
import { sortable } from "../../shards/rows/row_order.ts";
import { decodeText, encodeText, encodeValue } from "./encoding.ts";

const unit = fc.constantFrom(...'\0\n !"a~é\ud7ff\ue000\uffff😀', "\ud800", "\udfff");
const text = fc.string({ unit, maxLength: 4 });
const codePoints = (it: string) =>
  Array.from(it, (it) => it.codePointAt(0).toString(16).padStart(6, "0")).join("");
const compare = (a, b) => a < b ? -1 : Number(a > b);

for (
  const [kind, values, orderOf] of [
    ["strings", text, codePoints],
    ["numbers", fc.double({ noNaN: true }), Number],
    ["bigints", fc.bigInt(), BigInt],
    ["dates", fc.date({ noInvalidDate: true }), Number],
    ["booleans", fc.boolean(), Number],
  ]
) {
  Deno.test(`the positions of ${kind} have their order, whatever key follows`, () => {
    fc.assert(
      fc.property(values, values, text, (a, b, key) => {
        const expected = compare(orderOf(a), orderOf(b));
        const positionOf = (value, key) => sortable(`${encodeValue(value)} ${encodeText(key)}`);
        assert.equal(
          compare(positionOf(a, expected === 0 ? "" : key), positionOf(b, "")),
          expected,
        );
      }),
      { numRuns: 2000 },
    );
  });
}

Deno.test("encoded text is valid Unicode without spaces or control characters, and decodes again", () => {
  fc.assert(fc.property(text, (it) => {
    const encoded = encodeText(it);
    assert.ok(encoded.isWellFormed() && [...encoded].every((it) => it > " "));
    assert.equal(decodeText(encoded), it);
  }));
});

Deno.test("the stored form of values does not change", () => {
  assert.deepEqual([null, true, -1.5, -12n, new Date(1), "a b"].map(encodeValue), [
    "0",
    "11",
    "24007ffffffffffff",
    "3n999999787",
    "4bff0000000000000",
    "5a!Pb",
  ]);
});
