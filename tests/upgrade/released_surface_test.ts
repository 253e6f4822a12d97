// surface_test.ts compares the code with the record. This file checks that the record lost no line.
import assert from "node:assert/strict";
import { rootPath, tempFolder } from "../harness/processes.ts";
import { previousRelease, unpackInto } from "./releases.ts";

const record = "tests/upgrade/surface.txt";

Deno.test("the record of the public surface has every line of the previous release", async () => {
  await using release = await tempFolder();
  await unpackInto(release.path, previousRelease, record);
  const linesOf = (path: string) => new Set(Deno.readTextFileSync(path).split("\n"));
  const lost = linesOf(`${release.path}/${record}`).difference(linesOf(rootPath + record));
  assert.deepEqual([...lost], []);
});
