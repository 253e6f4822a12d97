/**
 * The import rules. A file imports only from its own folder and from lower layers, so folders cannot
 * form a cycle. Tests are exempt, except those of protocols/, which are published with it.
 */
import { withCoreParts } from "./core_module.ts";
import { isBeneathFeatures } from "./feature_names.ts";
import { resolveRelative, type ScannedFile } from "./scan.ts";
import { type Finding, isTest } from "./tree.ts";

interface Layer {
  readonly name: string;
  /** Matches its files. Files that differ in the first group may not import each other. */
  readonly holds: RegExp;
  /** The packages that it may import. `"*"` is any mapped package and `node:`. */
  readonly packages: readonly string[];
}

/** A plugin's folder is in a group, or is a kind of its own. */
const pluginFolder =
  /^plugins\/(?!(?:catalog|conformance)\/)((?:(?:cluster|communication|data|operations)\/)?[^/]+)\//;

/** From the bottom up. A file belongs to the first layer that matches. */
const layers: readonly Layer[] = [
  { name: "client", holds: /^client\/(?!react\.ts)/, packages: [] },
  { name: "the React hook", holds: /^client\//, packages: ["react"] },
  { name: "protocols", holds: /^protocols\//, packages: ["@msgpack/msgpack", "re2js"] },
  { name: "core/kernel", holds: /^core\/kernel\//, packages: ["zod"] },
  { name: "core/contracts", holds: /^core\/contracts\//, packages: [] },
  { name: "core/kit", holds: /^core\/kit\//, packages: ["*"] },
  { name: "core/tables", holds: /^core\/tables\//, packages: ["*"] },
  { name: "the core module", holds: /^core\/mod\.ts$/, packages: [] },
  { name: "core/node", holds: /^core\/node\//, packages: ["*"] },
  { name: "plugins/shared", holds: /^plugins\/shared\//, packages: ["*"] },
  { name: "the shard store", holds: /^plugins\/data\/shards\/(?:store|rows)\//, packages: ["*"] },
  { name: "the shard runtime", holds: /^plugins\/data\/shards\/(?!plugin\.ts)/, packages: ["*"] },
  { name: "plugins/data/shared", holds: /^plugins\/data\/shared\//, packages: ["*"] },
  { name: "plugins", holds: pluginFolder, packages: ["*"] },
  { name: "the catalog", holds: /^plugins\/catalog\//, packages: ["*"] },
  { name: "simulator", holds: /^simulator\//, packages: ["*"] },
  { name: "conformance", holds: /^plugins\/conformance\//, packages: ["*"] },
  { name: "the Node.js platform", holds: /^packaging\/node_js\//, packages: ["*"] },
  { name: "cli", holds: /^cli\/(?!new\/templates\/)/, packages: ["*"] },
  { name: "entry points", holds: /^(?:bin\/|packaging\/)?[^/]+\.tsx?$/, packages: ["*"] },
  { name: "templates", holds: /^cli\/new\/templates\//, packages: ["*"] },
];

const adminApi = "plugins/catalog/admin_api.ts";
const dashboardTypes = "plugins/operations/admin/dashboard/types.ts";

/** The Node object and its factory. A plugin uses capabilities instead. */
const nodeObject = /^core\/node\/(node|create_node|public)\.ts$/;

/** The contracts of the shard store's users, which are in lower layers than the store. */
const storeUsers =
  /^(core\/contracts\/(session|service|queue|workflow)\w+\.ts|plugins\/shared\/shards\/)/;
/** The files of the store, except the one through which others use it. */
const storeInternals = /^plugins\/data\/shards\/store\/(?!mod\.ts)/;

/** The protocols that core/ may run (balancing for its token bucket). The others implement features. */
const coreProtocols =
  /^@mycnet\/protocols\/(text|bytes|codec|frame|identity|negotiation|balancing)$/;
/** The contracts that features keep their state in. */
const stateContracts = /\/contracts\/(coordination|replication_log|store)\.ts$/;
/** The files of core/ that use them, only to pass on providers, events, limits and types. */
const stateUsers =
  /^core\/(node\/(events|public|methods\/(coordination|sessions))|kit\/define_session)\.ts$/;

/** Packages that tests of protocols/ may import: machines are handed real hashes and compressors. */
const testPackages = [
  "fast-check",
  "node:assert/strict",
  "@msgpack/msgpack",
  "node:buffer",
  "node:crypto",
  "node:zlib",
];

/** The files of core/kernel that contracts are made of; the rest of the kernel is machinery. */
const tokens = /^core\/kernel\/(plugin|host|schema|errors)\.ts$/;

/** The workspace's own packages: name to folder and exports. */
export interface Member {
  readonly name: string;
  /** With a slash at its end; empty for the root. */
  readonly folder: string;
  readonly exports: Readonly<Record<string, string>>;
}

/** A bare specifier of the workspace as a path, or undefined for a package from elsewhere. */
export function resolveMember(members: readonly Member[], specifier: string): string | undefined {
  for (const { name, folder, exports } of members) {
    if (specifier !== name && !specifier.startsWith(`${name}/`)) continue;
    const target = exports[`.${specifier.slice(name.length)}`];
    return target === undefined ? `${folder}?` : folder + target.slice(2);
  }
  return undefined;
}

/** Returns the path of what a file imports, or undefined for a package from elsewhere. */
export function resolveImport(
  members: readonly Member[],
  from: string,
  specifier: string,
): string | undefined {
  return specifier.startsWith(".")
    ? resolveRelative(from, specifier)
    : resolveMember(members, specifier);
}

const layerOf = (path: string) => layers.findIndex((it) => it.holds.test(path));

const isAbove = (path: string, layer: number) => path.startsWith("tests/") || layerOf(path) > layer;

/** Checks every import against the layers. */
export function checkLayers(
  files: readonly ScannedFile[],
  members: readonly Member[],
  packages: ReadonlySet<string>,
): Finding[] {
  const findings: Finding[] = [];
  const byPath = new Map(files.map((it) => [it.path, it]));
  for (const file of withCoreParts(files)) {
    const test = isTest(file.path);
    const layer = layerOf(file.path);
    for (const { specifier, line, typeOnly } of file.imports) {
      const say = (message: string) => findings.push({ path: file.path, line, message });
      if (specifier === undefined) continue;
      if (/^(npm|jsr|https?|file|data):/.test(specifier)) {
        if (test && specifier.startsWith("data:")) continue;
        say(`imports "${specifier}" by address: map a bare name to it in deno.json`);
        continue;
      }
      const relative = specifier.startsWith(".");
      const target = relative
        ? resolveRelative(file.path, specifier)
        : resolveMember(members, specifier);
      if (target?.endsWith("?")) {
        say(`imports "${specifier}", which its package does not export: add it to "exports"`);
        continue;
      }
      if (target === undefined) {
        const name = specifier.split("/").slice(0, specifier.startsWith("@") ? 2 : 1).join("/");
        if (!specifier.startsWith("node:") && !packages.has(name)) {
          say(`imports "${specifier}", which deno.json does not map: add it under "imports"`);
        } else if (file.path.startsWith("protocols/") && test) {
          if (!testPackages.includes(specifier)) {
            say(
              `is a test of protocols/ and imports "${specifier}": it may import ` +
                testPackages.join(", "),
            );
          }
        } else if (!test && layer >= 0) {
          const { packages: allowed, name: here } = layers[layer];
          if (!allowed.includes("*") && !allowed.includes(specifier)) {
            say(
              `imports "${specifier}", but ${here} may import ${
                allowed.join(", ") || "no package"
              }: take what it gives as an argument, or move this file up a layer`,
            );
          }
        }
        continue;
      }
      if (relative && !byPath.has(target) && /\.tsx?$/.test(target)) {
        say(`imports "${specifier}", and there is no such file`);
        continue;
      }
      const isDouble = test && target.startsWith("tests/doubles/protocols/");
      if (file.path.startsWith("protocols/") && !target.startsWith("protocols/") && !isDouble) {
        say(`imports "${target}" out of protocols/, which is published alone: turn it round`);
        continue;
      }
      if (file.path.endsWith("fakes.ts") && layer >= 0 && isAbove(target, layer)) {
        say(`is a test double that imports "${target}" from above: move it to tests/doubles`);
      }
      if (test) continue;
      if (layer === -1) {
        say(`belongs to no layer: put it into one of ${layers.map((it) => it.name).join(", ")}`);
        break;
      }
      if (relative && target.startsWith("protocols/") && !file.path.startsWith("protocols/")) {
        say(`reaches into protocols/ by path: import it as @mycnet/protocols/<module>`);
        continue;
      }
      if (isTest(target)) {
        say(`imports the test file "${target}": move what is shared into a file of its own`);
        continue;
      }
      const below = layerOf(target);
      const folderOf = (path: string) => layers[layer].holds.exec(path)?.[1];
      const isOtherPlugin = layers[below]?.name === "plugins" &&
        byPath.get(target)?.hasDefaultExport;
      if (relative && layers[layer].name === "templates") {
        say(`imports "${target}" by path: a template uses only public exports`);
      } else if (file.path.startsWith("cli/new/") && layers[below]?.name === "templates") {
        continue; // As text.
      } else if (target === adminApi && !typeOnly) {
        say(`loads "${target}": use \`import type\``);
      } else if (target === adminApi && file.path === dashboardTypes) {
        continue; // The dashboard is a client of every plugin.
      } else if (below > layer) {
        say(`imports "${target}" from a higher layer: pass it in from there, or move it down`);
      } else if (/^plugins\/(?!conformance\/)/.test(file.path) && nodeObject.test(target)) {
        say(`imports "${target}": a plugin needs a capability, not the Node object`);
      } else if (below === layer && (folderOf(target) !== folderOf(file.path) || isOtherPlugin)) {
        say(
          `imports its sibling "${target}": use a capability, or move the code to plugins/shared`,
        );
      } else if (layers[layer].name === "the shard store" && storeUsers.test(target)) {
        say(`imports "${target}", but the store knows only rows: have its user pass that in`);
      } else if (storeInternals.test(target) && layers[layer].name !== "the shard store") {
        say(`imports "${target}" from inside the shard store: use its mod.ts`);
      } else if (target === "core/contracts/queues.ts" && isBeneathFeatures(file.path)) {
        say(`imports "${target}" from beneath queues: use a contract of plugins/data/shards`);
      } else if (layers[layer].name === "core/contracts") {
        if (target.startsWith("protocols/") && !typeOnly) {
          say(`takes more than types from "${specifier}": write \`import type\``);
        } else if (target.startsWith("core/kernel/") && !tokens.test(target)) {
          say(`imports "${target}": a contract takes tokens and types of the kernel, no machinery`);
        }
      } else if (
        layers[layer].name === "core/kernel" && target.startsWith("protocols/") &&
        target !== "protocols/text.ts"
      ) {
        say(`imports "${specifier}", but the kernel knows no protocol: move this up a layer`);
      }
    }
  }
  return findings;
}

/** Finds circles of imports, types and `import()` included. Each is told once. */
export function checkCycles(files: readonly ScannedFile[], members: readonly Member[]): Finding[] {
  const findings: Finding[] = [];
  const byPath = new Map(files.map((it) => [it.path, it]));
  const state = new Map<string, "open" | "done">();
  const trail: string[] = [];
  const visit = (path: string) => {
    state.set(path, "open");
    trail.push(path);
    for (const { specifier } of byPath.get(path)?.imports ?? []) {
      if (specifier === undefined) continue;
      const target = resolveImport(members, path, specifier);
      if (target === undefined || !byPath.has(target)) continue;
      if (state.get(target) === "open") {
        const circle = [...trail.slice(trail.indexOf(target)), target].join(" -> ");
        findings.push({
          path: target,
          message: `imports itself by way of ${circle}: move what both need into a third file`,
        });
      } else if (!state.has(target)) visit(target);
    }
    trail.pop();
    state.set(path, "done");
  };
  for (const { path } of files) if (!state.has(path)) visit(path);
  return findings;
}

/** Checks that core/ runs no feature's protocol and keeps no state in the cluster or on disk. */
export function checkCore(files: readonly ScannedFile[]): Finding[] {
  const core = withCoreParts(files).filter(({ path }) =>
    /^core\/(?!contracts\/|mod\.ts)/.test(path) && !isTest(path)
  );
  return core.flatMap(({ path, imports }) =>
    imports.filter(({ specifier = "", typeOnly }) =>
      specifier.startsWith("@mycnet/protocols")
        ? !typeOnly && !coreProtocols.test(specifier)
        : stateContracts.test(specifier) && !stateUsers.test(path)
    ).map(({ specifier, line }) => ({
      path,
      line,
      message: `imports "${specifier}" to implement a feature: move that code to a plugin`,
    }))
  );
}
