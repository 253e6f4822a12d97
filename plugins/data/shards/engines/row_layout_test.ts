import assert from "node:assert/strict";
import { RowLayout } from "./row_layout.ts";

Deno.test("a layout stores the defined fields in the order of their bits", () => {
  const layout = new RowLayout("x/", { last: 3, zero: 0, absent: 1, empty: 2 });
  const packed = layout.pack({ last: null, empty: "", absent: undefined, zero: 0 });
  assert.deepEqual(packed, [0b1101, 0, "", null]);
  assert.deepEqual(layout.unpack(packed), { zero: 0, empty: "", last: null });
});
