/** `mycnet new`: creates a project that is ready to run. */
import { cp } from "node:fs/promises";
import { basename, join, resolve } from "node:path";
import { MycnetError, readText, textOf } from "../../../core/mod.ts";
import { builtIns } from "../../../plugins/catalog/mod.ts";
import { type Command, type CommandContext, defineCommand, exitCodes } from "../../command.ts";
import { linkPath } from "../../new/link.ts";
import { pluginFiles, pluginTemplate } from "../../new/plugin_template.ts";
import { namedSource, ownSource, type Source } from "../../new/source.ts";
import { type Dependency, projectFiles } from "../../new/template.ts";

const options = {
  plugin: {
    type: "string",
    value: "KIND",
    description:
      "Create a plugin: transport, discovery, balancer, spore-exchange or memory-exchange.",
  },
  from: {
    type: "string",
    value: "SOURCE",
    description: "A tarball, git URL or clone of mycnet. Default: where this copy came from.",
  },
  "no-install": { type: "boolean", description: "Write the files, but do not run `npm install`." },
} as const;

/** Tarballs are copied here, so that the project also installs on other machines and in Docker. */
const vendorFolder = "vendor";

/** @throws `already_exists` unless the folder is absent or holds nothing but `.git`. */
async function checkEmpty(folder: string): Promise<void> {
  let problem: string | undefined;
  try {
    const entries = await Array.fromAsync(Deno.readDir(folder));
    if (entries.some(({ name }) => name !== ".git")) problem = "is not empty";
  } catch (error) {
    if (error instanceof Deno.errors.NotADirectory) problem = "is not a folder";
    else if (!(error instanceof Deno.errors.NotFound)) throw error;
  }
  if (problem === undefined) return;
  throw new MycnetError("already_exists", `${folder} ${problem}`, {
    remedy: "Name a new or empty folder.",
  });
}

/** Runs npm. @throws `internal` with what npm printed. */
async function npm(
  args: string[],
  cwd: string,
  signal: AbortSignal,
  remedy: string,
): Promise<void> {
  let reason: string;
  try {
    const { success, stderr } = await new Deno.Command("npm", { args, cwd, signal }).output();
    if (success) return;
    reason = new TextDecoder().decode(stderr).trim();
  } catch (error) {
    reason = error instanceof Deno.errors.NotFound ? "npm is not installed" : textOf(error);
  }
  signal.throwIfAborted();
  throw new MycnetError("internal", `npm ${args[0]} failed: ${reason}`, { remedy });
}

/** Packs an installed copy of the runtime into the folder `into`, and returns the file's name. */
async function repack(installed: string, into: string, signal: AbortSignal): Promise<string> {
  const copy = await Deno.makeTempDir({ prefix: "mycnet-" });
  try {
    await cp(installed, copy, { recursive: true, filter: (it) => basename(it) !== "node_modules" });
    // npm would run the build, whose sources an installed copy lacks.
    const path = join(copy, "package.json");
    const { scripts: _, ...manifest } = JSON.parse(await readText(path));
    await Deno.writeTextFile(path, JSON.stringify(manifest, null, 2));
    await npm(["pack", "--pack-destination", into], copy, signal, "Name a source with --from.");
    return `mycnet-runtime-${manifest.version}.tgz`;
  } finally {
    await Deno.remove(copy, { recursive: true });
  }
}

/** Makes a source available to the project in `folder`. */
async function dependOn(source: Source, folder: string, signal: AbortSignal): Promise<Dependency> {
  if (source.kind === "url") return { npm: source.url };
  if (source.kind === "clone") {
    return { link: linkPath(await Deno.realPath(source.path), await Deno.realPath(folder)) };
  }
  const vendor = join(folder, vendorFolder);
  await Deno.mkdir(vendor);
  let name = basename(source.path).replace(/[^\w.-]/g, "-");
  if (source.kind === "tarball") await Deno.copyFile(source.path, join(vendor, name));
  else name = await repack(source.path, vendor, signal);
  return { npm: `file:${vendorFolder}/${name}` };
}

/** A name that npm and Docker accept. */
function projectName(folder: string): string {
  return basename(folder).toLowerCase().match(/[a-z0-9]+/g)?.join("-") ?? "app";
}

/** The name is also the plugin's instance id, which would replace a built-in plugin of that name. */
function checkPluginName(name: string): void {
  const isTaken = Object.hasOwn(builtIns, name) || ["settings", "deno", "ws", "zod"].includes(name);
  if (!isTaken && /^[a-z].{0,62}$/.test(name)) return;
  const problem = isTaken
    ? "is taken by a built-in plugin or a dependency"
    : "must start with a letter, and have at most 63 characters";
  throw new MycnetError("usage", `new: the name "${name}" ${problem}`, {
    remedy: "Name another folder.",
  });
}

async function run(context: CommandContext<typeof options>): Promise<number> {
  const { io, out, runtime, signal, positionals: [given], options: { from, plugin } } = context;
  if (!given) throw new MycnetError("usage", "new: name the folder of the project");
  const template = plugin === undefined ? undefined : pluginTemplate(plugin);
  const source = from === undefined
    ? ownSource(runtime.invocation.entry)
    : namedSource(from, io.cwd);
  const folder = resolve(io.cwd, given);
  const name = projectName(folder);
  if (template) checkPluginName(name);
  await checkEmpty(folder);
  await Deno.mkdir(folder, { recursive: true });
  const dependency = await dependOn(source, folder, signal);
  const files = template ? pluginFiles(template, name, dependency) : projectFiles(name, dependency);
  for (const [name, text] of Object.entries(files)) {
    await Deno.writeTextFile(join(folder, name), text, { createNew: true });
  }
  const usesNpm = "npm" in dependency;
  const installs = usesNpm && !context.options["no-install"];
  if (installs) {
    if (!out.json) out.note("Running npm install.");
    await npm(
      ["install"],
      folder,
      signal,
      `The files are written. Check the source in ${folder}/package.json, and run \`npm install\` there.`,
    );
  }
  if (out.json) {
    out.value({ folder, files: Object.keys(files), dependency, installed: installs });
    return exitCodes.ok;
  }
  const task = usesNpm ? "npm run" : "deno task";
  out.line(
    `Created ${out.style("bold", given)} with mycnet from ${
      usesNpm ? dependency.npm : dependency.link
    }. Next:`,
  );
  out.line(`  cd ${/^[\w./-]+$/.test(given) ? given : `'${given.replaceAll("'", "'\\''")}'`}`);
  if (usesNpm && !installs) out.line("  npm install");
  out.line(`  ${task} test`);
  if (template) {
    out.line("README.md shows how a project loads the plugin.");
    return exitCodes.ok;
  }
  out.line(`  ${task} dev   # one node; \`${task} cluster\` runs three`);
  out.line(`  ${usesNpm ? "npx" : task} mycnet call greeter/hello '"Ada"'   # in another terminal`);
  return exitCodes.ok;
}

export const newProject: Command = defineCommand({
  summary: "Create a project with a service, a test and a Dockerfile, or a plugin.",
  usage: ["new <folder> [options]", "new --plugin <kind> <folder>"],
  examples: ["new shop --from git+https://example.com/mycnet.git"],
  details:
    "With a tarball or a git URL, the project has a package.json, and npm installs it. A tarball is\n" +
    "copied to vendor/. With a clone, its deno.json links to the clone, and it needs only Deno.\n" +
    "The tasks are dev (one node), cluster (three nodes), test and compile. A plugin has test, which\n" +
    "runs its conformance suite.",
  options,
  run,
});
