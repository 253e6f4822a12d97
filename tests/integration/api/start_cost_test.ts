/** Bounds the work of loading a default node, by a count instead of a clock. */
import assert from "node:assert/strict";
import { rootPath } from "../../harness/processes.ts";

/** About 4% above the present count. New settings may raise it, since every start validates them. */
const maxSchemas = 2080;

/** Runs in a new process, where no module is loaded yet. zod calls the hook for each schema and check. */
const program = `
import { z } from "zod";
let count = 0;
z.config({ postProcessor: () => count++ });
await import("./mod.ts");
const { catalog } = await import("./plugins/catalog/mod.ts");
await catalog.resolve({}, { baseDir: "/" });
console.log(String(count));
`;

Deno.test("loading the default plugins builds a bounded number of schemas", async () => {
  const { stdout } = await new Deno.Command(Deno.execPath(), {
    args: ["eval", program],
    cwd: rootPath,
    stderr: "inherit",
  }).output();
  const count = Number(new TextDecoder().decode(stdout));
  assert.ok(count > 0, "No schema was counted");
  assert.ok(
    count <= maxSchemas,
    `${count} schemas were built, at most ${maxSchemas} are allowed. ` +
      "Wrap those that a start does not use in z.lazy().",
  );
});
