// Deno checks every source file that a user's program reaches by its types, so a stray import of
// the catalog makes each of their checks six times as slow.
import assert from "node:assert/strict";
import { root } from "./tree.ts";

interface GraphModule {
  readonly specifier: string;
  readonly size?: number;
  readonly dependencies?: readonly Record<"code" | "type", { specifier: string } | undefined>[];
}

/** The most source that the check of one entry point may read. The whole runtime has 9 MB. */
const maxBytes = 3_000_000;

/** Returns the size of the files that a type check of a module reads. */
async function checkedBytes(path: string): Promise<number> {
  const args = ["info", "--json", path];
  const { stdout } = await new Deno.Command(Deno.execPath(), { args, cwd: root }).output();
  const graph: { roots: string[]; modules: GraphModule[] } = JSON.parse(
    new TextDecoder().decode(stdout),
  );
  const modules = new Map(graph.modules.map((it) => [it.specifier, it]));
  const reached = new Set(graph.roots);
  let bytes = 0;
  for (const specifier of reached) {
    const { size = 0, dependencies = [] } = modules.get(specifier) ?? {};
    bytes += size;
    for (const { type, code } of dependencies) reached.add((type ?? code)!.specifier);
  }
  return bytes;
}

Deno.test("the type check of no entry point reads the plugins", async () => {
  const { exports } = JSON.parse(
    await Deno.readTextFile(new URL("../../deno.json", import.meta.url)),
  );
  for (const path of Object.values<string>(exports)) {
    const bytes = await checkedBytes(path);
    assert.ok(bytes < maxBytes, `${path} reads ${bytes} bytes: see core/node/opaque.d.ts`);
  }
});
