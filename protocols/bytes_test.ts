import assert from "node:assert/strict";
import { sameBytes } from "./bytes.ts";

Deno.test("sameBytes finds a difference at any position of a long array", () => {
  for (const length of [255, 256, 257, 258, 259]) {
    const bytes = new Uint8Array(length + 1).subarray(1);
    assert.ok(sameBytes(bytes, bytes.slice()));
    assert.ok(!sameBytes(bytes, new Uint8Array(length + 1)));
    for (const at of bytes.keys()) assert.ok(!sameBytes(bytes, bytes.with(at, 1)));
  }
});
