import assert from "node:assert/strict";
import { join } from "node:path";
import { tempFolder } from "../../tests/harness/processes.ts";
import { cacheOfUser, closedFolder } from "./unit_user.ts";

Deno.test("a unit's user gets no cache or program in another user's private folder", async () => {
  await using home = await tempFolder();
  await Deno.chmod(home.path, 0o700);
  const cache = join(home.path, "deno");
  await Deno.mkdir(cache);
  const owner = Deno.uid()!;
  const stranger = 54_321;
  assert.equal(await cacheOfUser(owner, cache), cache);
  assert.equal(await cacheOfUser(stranger, cache), undefined);
  assert.equal(await closedFolder(owner, [cache, "run"]), undefined);
  assert.equal(await closedFolder(stranger, ["run", `file://${cache}`]), home.path);
});
