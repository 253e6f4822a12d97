import assert from "node:assert/strict";
import { checkedFile, fileForGateway } from "./file_description.ts";

Deno.test("ranges need a length and an etag that fits into a header", () => {
  assert.throws(() => checkedFile({ ranges: true, length: 1 }), /"ranges" needs/);
  assert.throws(() => checkedFile({ ranges: true, etag: "a" }), /"ranges" needs/);
  for (const etag of ["", "a b", 'a"b', "a,b"]) assert.throws(() => checkedFile({ etag }), /etag/);
  // As S3 returns it.
  assert.equal(checkedFile({ etag: '"9b2c-5"' }).etag, "9b2c-5");
});

Deno.test("a gateway of release 10 gets only the fields that it accepts", () => {
  const file = { length: 1, etag: "a", ranges: true };
  assert.deepEqual(fileForGateway(file, { wantsFile: true }), { length: 1 });
  assert.deepEqual(fileForGateway(file, { wantsFile: true, part: {} }), file);
});
