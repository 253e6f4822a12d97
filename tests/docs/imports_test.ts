// `deno task check` covers code blocks only. This also checks the exports that sentences name,
// and the imports of blocks that are marked `ignore`.
import assert from "node:assert/strict";
import { rootPath, startDeno } from "../harness/processes.ts";

const module = String.raw`(@mycnet/[\w/-]+)`;
/** "`a`, `b` and `c()` of `@mycnet/x`", also with "from" or "in". */
const inProse = new RegExp(
  String.raw`((?:\x60\w+(?:\(\))?\x60(?:,? and |,? or |, )?)+),? ` +
    String.raw`(?:(?:is|are|comes?|exported|imported) )*(?:of|from|in|by) \x60${module}\x60`,
  "g",
);
const inCode = new RegExp(String.raw`import (?:type )?\{([^}]*)\} from "${module}"`, "g");

/** The exports that a text refers to, as `[name, module]`. */
function exportsNamedIn(text: string): [string, string][] {
  const flat = text.replaceAll(/\s*\n\s*(\*(?!\*)|\/\/)?\s*/g, " ");
  return [...flat.matchAll(inProse), ...flat.matchAll(inCode)].flatMap(([, names, from]) =>
    Array.from(
      names.replaceAll(/\btype | as \w+| and | or /g, " ").match(/\w+/g) ?? [],
      (name): [string, string] => [name, from],
    )
  );
}

/** Markdown pages and the entry points with their doc comments, relative to the root. */
function* pages(folder = ""): Generator<string> {
  for (const { name, isDirectory } of Deno.readDirSync(rootPath + folder)) {
    if (/^(\.|node_modules$|dist$|coverage$)/.test(name)) continue;
    if (isDirectory) yield* pages(`${folder}${name}/`);
    else if (name.endsWith(".md") || folder === "" && name.endsWith(".ts")) yield folder + name;
  }
}

Deno.test("exports are found in sentences and in import statements", () => {
  const text = "Use `a()` and `B`\nof `@mycnet/runtime/testing`.\n" +
    'import { type C, d as e } from "@mycnet/client";';
  assert.deepEqual(exportsNamedIn(text), [
    ["a", "@mycnet/runtime/testing"],
    ["B", "@mycnet/runtime/testing"],
    ["C", "@mycnet/client"],
    ["d", "@mycnet/client"],
  ]);
});

/** Whether a module exports a value or a type of this name. */
async function exports(from: string, name: string): Promise<boolean> {
  if (name in await import(from)) return true;
  await using doc = startDeno(["doc", "--filter", name, import.meta.resolve(from)]);
  return (await doc.ended()).code === 0;
}

Deno.test("a type counts as an export, and another module's export does not", async () => {
  assert.equal(await exports("@mycnet/runtime/testing", "TestCluster"), true);
  assert.equal(await exports("@mycnet/runtime/simulation", "createTestCluster"), false);
});

Deno.test("every export that the docs name comes from the module that they name", async () => {
  const known = new Map<string, boolean>();
  const wrong: string[] = [];
  for (const page of pages()) {
    for (const [name, from] of exportsNamedIn(Deno.readTextFileSync(rootPath + page))) {
      const place = `${name} from ${from}`;
      if (!known.has(place)) known.set(place, await exports(from, name));
      if (!known.get(place)) wrong.push(`${page}: ${place}`);
    }
  }
  assert.ok(known.size > 0);
  assert.deepEqual(wrong, []);
});
