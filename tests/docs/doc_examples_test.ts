// Runs the code blocks of the pages and of doc comments. `deno task check` checks their types.
// Own process: an example may change a global.
import assert from "node:assert/strict";
import { pathToFileURL } from "node:url";
import { tempFolder } from "../harness/processes.ts";
import { readTree } from "../lint/tree.ts";
import { writeDocExamples } from "./doc_examples.ts";

Deno.test("the examples in the documentation run", async (t) => {
  await using folder = await tempFolder();
  const examples = writeDocExamples(readTree(), folder.path);
  for (const file of ["README.md", "docs/guides/testing.md", "core/node/node.ts"]) {
    assert.ok(examples.some(({ source }) => source.startsWith(file)), `no example in ${file}`);
  }
  for (const { source, path } of examples) {
    await t.step(source, async () => void await import(pathToFileURL(path).href));
  }
});
