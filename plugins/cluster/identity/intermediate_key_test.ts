import assert from "node:assert/strict";
import { createHost } from "../../../core/kernel/real_host.ts";
import { tempFolder } from "../../../tests/harness/processes.ts";
import { ensureIntermediateKey } from "./intermediate_key.ts";

Deno.test("renewals that run at once get the one key that is stored", async () => {
  await using folder = await tempFolder();
  const path = `${folder.path}/intermediate.key`;
  const ensure = () => ensureIntermediateKey(path, createHost());
  const keys = await Promise.all([ensure(), ensure()]);
  const stored = await Deno.readTextFile(path);
  assert.deepEqual([...keys, await ensure()], [stored, stored, stored]);

  await Deno.remove(path);
  assert.notEqual(await ensure(), stored);
});
