/**
 * Builds the npm packages. npm runs this before it packs one, and when it installs from git.
 *
 * `runtime` writes dist/npm: bundles of the entry points, which share their
 * code in chunks, with type declarations, the launcher and the client. Deno loads no TypeScript
 * from node_modules, so the sources themselves cannot be the package. `client` writes client/dist.
 */
import { basename, join } from "node:path";
import { writeDeclarations } from "./declarations.ts";
import { thirdPartyLicenses } from "./licenses.ts";
import { nodeEntry } from "./node_entries.ts";
import { denoPlatform, withPlatformImport } from "./platform_imports.ts";
import { deno, entryPoints, readJson, root, write } from "./workspace.ts";

/** The fields of package.json that the build reads. */
interface Manifest {
  readonly peerDependencies: Readonly<Record<string, string>>;
}

const manifest = readJson<Manifest>("package.json");
/** Shared with the application, and so never bundled. */
const shared = Object.keys(manifest.peerDependencies);

async function emptyFolder(path: string): Promise<string> {
  const folder = join(root, path);
  await Deno.mkdir(folder, { recursive: true });
  await Deno.remove(folder, { recursive: true });
  return folder;
}

async function buildRuntime(): Promise<void> {
  const out = await emptyFolder("dist/npm");
  const entries = Object.values(entryPoints(""));
  const external = shared.map((it) => `--external=${it}`);
  await deno("bundle", "--code-splitting", ...external, "--outdir", out, ...entries);
  await dropCreateRequire(out);
  await addPlatform(out, entries);
  await buildLauncher(join(out, "bin"));
  await writeDeclarations(entries, out, "", shared);
  for (const entry of entries.filter((it) => it !== "service.ts")) {
    await write(join(out, "node", withExtension(entry, ".js")), await nodeEntry(entry));
  }
  await includeClient(join(out, "client"));
  await write(join(out, "THIRD_PARTY_LICENSES.txt"), await thirdPartyLicenses("mod.ts", shared));
}

/**
 * The bundler's helpers, which every chunk imports, import `node:module` so that CommonJS
 * libraries can require built-in modules. That import would keep service definitions
 * out of browsers.
 */
async function dropCreateRequire(out: string): Promise<void> {
  const shim = /^import \{ createRequire as \w+ \} from "node:module";\nvar __require = .*$/m;
  for await (const { name } of Deno.readDir(out)) {
    if (!name.startsWith("chunk-")) continue;
    const text = await Deno.readTextFile(join(out, name));
    const lazy = "var __require = (name) => process.getBuiltinModule(name);";
    if (shim.test(text)) await write(join(out, name), text.replace(shim, lazy));
  }
}

/** Writes both versions of `#platform`, and makes the bundles import it. */
async function addPlatform(out: string, entries: readonly string[]): Promise<void> {
  // These load the platform's additions to the language before any chunk runs.
  const needPlatform = entries.filter((it) => it !== "service.ts")
    .map((it) => withExtension(it, ".js"));
  for (const { name } of await Array.fromAsync(Deno.readDir(out))) {
    const text = withPlatformImport(await Deno.readTextFile(join(out, name)));
    await write(
      join(out, name),
      needPlatform.includes(name) ? `import "#platform";\n${text}` : text,
    );
  }
  await checkPortable(out, "service.js");
  await write(join(out, "platform.js"), denoPlatform);
  await write(join(out, "node/platform.js"), await bundle("packaging/node_js/mod.ts"));
}

/** @throws if a file loads `#platform`, which browsers and older versions of Node.js cannot. */
async function checkPortable(out: string, entry: string): Promise<void> {
  const files = new Set([entry]);
  for (const name of files) {
    const text = await Deno.readTextFile(join(out, name));
    if (text.includes('"#platform"')) {
      throw new Error(`${entry} loads ${name}, which uses Deno's API`);
    }
    for (const [, chunk] of text.matchAll(/(?:from|import) "\.\/(chunk-\w+\.js)"/g)) {
      files.add(chunk);
    }
  }
}

/** Writes the launcher as CommonJS, which Node starts a third faster than an ES module. */
async function buildLauncher(folder: string): Promise<void> {
  const code = (await bundle("bin/mycnet.ts"))
    .replace(
      /^import (.+) from ("node:\w+");$/gm,
      (_, names: string, module: string) =>
        `const ${names.replaceAll(" as ", ": ")} = require(${module});`,
    )
    .replaceAll("import.meta.url", 'require("node:url").pathToFileURL(__filename).href');
  await write(join(folder, "mycnet.js"), `#!/usr/bin/env node\n"use strict";\n${code}`);
  await Deno.chmod(join(folder, "mycnet.js"), 0o755);
  await write(join(folder, "package.json"), '{ "type": "commonjs" }\n');
}

/** Makes dist/npm/client a package, which npm links into the project. It is already built, so it has no scripts. */
async function includeClient(folder: string): Promise<void> {
  await buildClient(join(folder, "dist"));
  const client = { ...readJson<object>("client/package.json"), scripts: undefined };
  await write(join(folder, "package.json"), `${JSON.stringify(client, null, 2)}\n`);
}

async function buildClient(out: string): Promise<void> {
  const entries = Object.values(entryPoints("client/"));
  for (const entry of entries) {
    const code = await bundle(entry, "--platform=browser", "--external=react");
    await write(join(out, withExtension(basename(entry), ".js")), code);
  }
  await writeDeclarations(entries, out, "client", []);
  for (const license of ["LICENSE-APACHE", "LICENSE-MIT"].map((it) => join(root, it))) {
    await Deno.copyFile(license, join(out, basename(license)));
  }
}

function bundle(entry: string, ...flags: string[]): Promise<string> {
  return deno("bundle", ...flags, entry);
}

function withExtension(path: string, extension: string): string {
  return path.replace(/\.ts$/, extension);
}

if (Deno.args[0] === "runtime") await buildRuntime();
else if (Deno.args[0] === "client") await buildClient(await emptyFolder("client/dist"));
else throw new Error("Name the package to build: runtime or client");
