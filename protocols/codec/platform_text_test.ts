import assert from "node:assert/strict";
import { encode as libraryEncode } from "@msgpack/msgpack";
import { decode, encode } from "./mod.ts";
import { readText } from "./platform_text.ts";

Deno.test("long strings keep their encoding, wherever they stop being ASCII", () => {
  for (const length of [62, 63, 64, 199, 200, 254, 255, 256, 65_535, 65_536]) {
    const ascii = "a".repeat(length);
    for (const other of ["", "é", "\ufeff", "\ufffd", "😀", "\ud800"]) {
      const texts = [other + ascii, ascii + other];
      assert.deepEqual(decode(encode(texts)), texts);
      if (other.isWellFormed()) assert.deepEqual(encode(texts), libraryEncode(texts));
    }
  }
});

Deno.test("a malformed byte is left to the library, although it decodes to one character", () => {
  assert.equal(readText(Uint8Array.of(0x61, 0xff), 0, 2), undefined);
});
