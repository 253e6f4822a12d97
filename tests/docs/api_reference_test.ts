// The API reference: the examples that it must have, and the pages of `deno task docs`.
// `deno task check` checks the types of those examples, and doc_examples_test.ts runs them.
import assert from "node:assert/strict";
import { type DocComment, publicModules } from "../../packaging/public_api.ts";
import { deno } from "../../packaging/workspace.ts";

const modules = await publicModules();
const symbols = modules.flatMap((module) => module.symbols);

/** A function or method that needs an example. */
interface Documented {
  /** The name of its page, such as `Node.prototype.serve`. */
  readonly name: string;
  /** The text of a use of it. */
  readonly call: string;
  readonly comment: DocComment | undefined;
}

function tagsOf(comment: DocComment | undefined, kind: string): string[] {
  return (comment?.tags ?? []).filter((tag) => tag.kind === kind).map((tag) => tag.doc ?? "");
}

function defineFunctions(): Documented[] {
  const byName = new Map(symbols.map((symbol) => [symbol.name, symbol.declarations[0]]));
  return [...byName].filter(([name]) => /^define[A-Z]/.test(name)).map(([name, declaration]) => ({
    name,
    call: `${name}(`,
    comment: declaration.jsDoc,
  }));
}

/** The methods of a class that programs call. */
function methodsOf(className: string): Documented[] {
  const [{ def }] = symbols.find(({ name }) => name === className)!.declarations;
  // The last of the overloads is the implementation, whose comment the reference shows.
  const byName = new Map(def!.methods!.map((method) => [method.name, method]));
  return [...byName.values()]
    .filter(({ kind, accessibility = "public" }) => kind === "method" && accessibility === "public")
    .filter(({ jsDoc }) => !jsDoc?.doc?.startsWith("Internal."))
    .map(({ name, jsDoc }) => ({
      name: `${className}.prototype.${name}`,
      call: name === "[Symbol.asyncDispose]" ? "await using node" : `node.${name}(`,
      comment: jsDoc,
    }));
}

const documented = [...defineFunctions(), ...methodsOf("Node"), ...methodsOf("NodeMessages")];

/** Whether it has an example that uses it, imports as a user does, and is not marked `ignore`. */
function hasExample({ call, comment }: Documented): boolean {
  return tagsOf(comment, "example").some((example) =>
    example.includes("```ts\n") && example.includes(call) &&
    example.includes('from "@mycnet/runtime') && !example.includes('from ".')
  );
}

Deno.test("each define function and each method of Node has an example", () => {
  const names = documented.map(({ name }) => name);
  for (const name of ["definePlugin", "Node.prototype.serve", "NodeMessages.prototype.send"]) {
    assert.ok(names.includes(name), `${name} was not found`);
  }
  const missing = documented.filter((it) => !hasExample(it)).map(({ name }) => name);
  assert.deepEqual(missing, [], `add an @example that imports from "@mycnet/runtime": ${missing}`);
});

Deno.test("deno task docs writes the reference", async (test) => {
  await deno("task", "docs");
  const folder = new URL("../../dist/api/", import.meta.url);
  const read = (page: string) => Deno.readTextFileSync(new URL(page, folder));

  await test.step("the start page links to each entry point, which shows how to import it", () => {
    const links = read("index.html").matchAll(/<h3><a href="([^"]+)">([^<]+)</g);
    const pages = new Map(Array.from(links, ([, page, specifier]) => [specifier, page]));
    assert.deepEqual([...pages.keys()], modules.map(({ specifier }) => specifier));
    assert.ok(pages.has("@mycnet/client"));
    for (const [specifier, page] of pages) {
      assert.ok(read(page).includes(`import * as mod from &quot;${specifier}&quot;`), page);
      assert.match(read(page), /index\.html" class="contextLink">mycnet</);
    }
  });

  await test.step("each example is on its page", () => {
    for (const { name } of documented.filter(hasExample)) {
      const module = name === "definePlugin" ? "runtime/plugin.ts" : "runtime.ts";
      assert.ok(read(`${module}/~/${name}.html`).includes('id="examples"'), name);
    }
  });
});
