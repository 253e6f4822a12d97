import assert from "node:assert/strict";
import { lazyFields } from "./lazy_fields.ts";

Deno.test("a lazy field is read on demand, and is copied like any other", () => {
  let reads = 0;
  const source = {
    get count() {
      return ++reads;
    },
  };
  const object = lazyFields<typeof source>("count")({ id: "a" }, source);
  assert.equal(reads, 0);
  assert.deepEqual({ ...object }, { id: "a", count: 1 });
  assert.equal(new Proxy(object, {}).count, 2);
  assert.equal(Object.create(object).count, 3);
});
