import assert from "node:assert/strict";
import { join } from "node:path";
import { errorCodes } from "../../mod.ts";
import { errorCodesPage } from "../../packaging/error_codes.ts";
import { generatedFiles } from "../../packaging/generate.ts";
import { root } from "../../packaging/workspace.ts";

for (const [path, make] of Object.entries(generatedFiles)) {
  Deno.test(`${path} is what the code says`, () => {
    const isCurrent = Deno.readTextFileSync(join(root, path)) === make();
    assert.ok(isCurrent, "renew it: deno task generate");
  });
}

Deno.test("the page of error codes explains every code", () => {
  const listed = Array.from(errorCodesPage().matchAll(/^\| `(\w+)` \|/gm), ([, code]) => code);
  assert.deepEqual(listed, Object.keys(errorCodes), "give each code a doc comment of one line");
});
