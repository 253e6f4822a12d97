/**
 * `deno task docs`: writes the API reference to dist/api.
 *
 * `deno doc --html` names a module after its file, and two entry points are `mod.ts`. So it
 * documents a facade of each. It leaves the start page empty, so its pages are completed afterwards.
 */
import { join } from "node:path";
import { type PublicModule, publicModules } from "./public_api.ts";
import { deno, root, write } from "./workspace.ts";

/** The facade's file name, which `deno doc` also uses for the folder of its pages. */
function facadeName({ specifier }: PublicModule): string {
  return `${specifier.slice("@mycnet/".length)}.ts`;
}

/** Returns a module with the doc comment and the exports of an entry point. */
async function facadeSource({ url, symbols }: PublicModule): Promise<string> {
  const source = await Deno.readTextFile(new URL(url));
  const comment = /^\/\*\*[^]*?\*\//.exec(source)?.[0] ?? "";
  const names = symbols.map(({ name }) => name).join(", ");
  return `${comment}\nexport { ${names} } from ${JSON.stringify(url)};\n`;
}

async function generatePages(modules: readonly PublicModule[], output: string): Promise<void> {
  const folder = await Deno.makeTempDir({ prefix: "mycnet-docs-" });
  try {
    const facades: string[] = [];
    for (const module of modules) {
      const path = join(folder, facadeName(module));
      await write(path, await facadeSource(module));
      facades.push(path);
    }
    // `deno doc` creates its folder, but not that folder's parent.
    await Deno.mkdir(output, { recursive: true });
    await deno("doc", "--html", "--name=mycnet", `--output=${output}`, ...facades);
  } finally {
    await Deno.remove(folder, { recursive: true });
  }
}

function* pagesIn(folder: string): Generator<string> {
  for (const { name, isDirectory } of Deno.readDirSync(folder)) {
    if (isDirectory) yield* pagesIn(join(folder, name));
    else if (name.endsWith(".html")) yield join(folder, name);
  }
}

/** Shows what a user imports in place of the facades' names. Links keep those names. */
function withSpecifiers(html: string): string {
  const facadeInText = /(?<=>|&quot;| - )((?:runtime|client)(?:\/\w+)?)\.ts(?=<|&quot;| - )/g;
  return html.replaceAll(facadeInText, "@mycnet/$1");
}

/** Links to the start page by its name: without a web server, a link to its folder lists files. */
function withStartPageLink(html: string): string {
  return html.replace(/(?=" class="contextLink">mycnet<)/, "index.html");
}

/** Converts a paragraph of Markdown whose only markup is code spans. */
function paragraph(markdown: string): string {
  const escaped = markdown.replaceAll("&", "&amp;").replaceAll("<", "&lt;");
  return `<p>${escaped.replaceAll(/`([^`]+)`/g, "<code>$1</code>")}</p>`;
}

/** Returns the content of the start page: the entry points, and the main names of the first. */
function startPage(modules: readonly PublicModule[]): string {
  const [runtime] = modules;
  const mainNames = runtime.symbols.map(({ name }) => name)
    .filter((name) => /^(createNode|connect|Node|define[A-Z]\w*)$/.test(name))
    .map((name) => `<a href="${facadeName(runtime)}/~/${name}.html"><code>${name}</code></a>`);
  const entries = modules.map((module) =>
    `<h3><a href="${facadeName(module)}/index.html">${module.specifier}</a></h3>` +
    paragraph(module.summary)
  );
  return `<div class="markdown"><h1>API reference</h1><p>Start with ${mainNames.join(", ")}.</p>` +
    `<h2>Entry points</h2>${entries.join("")}</div>`;
}

// Not an option, because `deno doc` deletes whatever is in this folder.
const output = join(root, "dist/api");
const modules = await publicModules();
await generatePages(modules, output);
for (const page of pagesIn(output)) {
  await Deno.writeTextFile(page, withStartPageLink(withSpecifiers(await Deno.readTextFile(page))));
}
const index = join(output, "index.html");
const emptyPage = await Deno.readTextFile(index);
await Deno.writeTextFile(index, emptyPage.replace("<main>", () => `<main>${startPage(modules)}`));
console.log(`Wrote the API reference: ${index}`);
