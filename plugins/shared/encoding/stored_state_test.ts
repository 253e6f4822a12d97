import assert from "node:assert/strict";
import { encode as encodeAnything } from "@msgpack/msgpack";
import { decodeState } from "./stored_state.ts";

Deno.test("a stored field named __proto__ is renamed, and values that look like it are not", () => {
  const rest = '"name":"__proto__","long":"é__proto__"';
  const stored = encodeAnything(JSON.parse(`{"form":{"__proto__":1},${rest}}`));
  assert.deepEqual(decodeState(stored), JSON.parse(`{"form":{"__proto_$":1},${rest}}`));
  assert.throws(() => decodeState(Uint8Array.of(0xc1)), { name: "CodecError" });
});
