// Compares the methods that are added on Node.js with Deno's own.
import assert from "node:assert/strict";
import fc from "fast-check";
import { bytesFactories, bytesMethods, mapMethods } from "./language.ts";

const alphabet = fc.constantFrom("base64", "base64url");

function outcomeOf(decode) {
  try {
    return decode();
  } catch (error) {
    return error.name;
  }
}

Deno.test("bytes are encoded as the standard says", () => {
  const options = fc.record({ alphabet, omitPadding: fc.boolean() });
  fc.assert(fc.property(fc.uint8Array(), options, (whole, options) => {
    const bytes = whole.subarray(1);
    assert.equal(bytesMethods.toHex.call(bytes), bytes.toHex());
    assert.equal(bytesMethods.toBase64.call(bytes, options), bytes.toBase64(options));
  }));
});

Deno.test("a text is decoded or refused as the standard says", () => {
  const text = fc.string({ unit: fc.constantFrom(..."AAAQQaf09g+_== "), maxLength: 9 });
  const options = fc.record({ alphabet, lastChunkHandling: fc.constantFrom("loose", "strict") });
  const agrees = fc.property(text, options, (text, options) => {
    for (const name of ["fromHex", "fromBase64"]) {
      assert.deepEqual(
        outcomeOf(() => bytesFactories[name](text, options)),
        outcomeOf(() => Uint8Array[name](text, options)),
      );
    }
  });
  fc.assert(agrees, { numRuns: 3000 });
  const partial = { lastChunkHandling: "stop-before-partial" };
  assert.deepEqual(bytesFactories.fromBase64("AQIDBA", partial), Uint8Array.of(1, 2, 3));
});

Deno.test("a map keeps a value that it has, even if that is undefined", () => {
  const map = new Map([["a", undefined]]);
  assert.equal(mapMethods.getOrInsert.call(map, "a", 1), undefined);
  assert.equal(mapMethods.getOrInsertComputed.call(map, "b", (key) => key + key), "bb");
  assert.deepEqual([...map], [["a", undefined], ["b", "bb"]]);
});
