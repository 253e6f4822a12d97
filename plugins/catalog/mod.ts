/** Joins the built-in plugins to core, which imports none of them. Start reading at table.ts. */
import { type BuiltIns, type Plugin, requireDeno, seedTlsRandom } from "../../core/mod.ts";
import type { PluginCatalog } from "../../core/node/catalog.ts";
import { nodeTypeOf, settingsPlugin } from "../cluster/settings/plugin.ts";
import { withReadiness } from "../communication/services/when_ready.ts";
import { lazyModule } from "../shared/node/lazy_module.ts";
import { warnOfUnfinishedWork } from "../shared/node/unfinished_work.ts";
import { contractAdapter } from "./adapter.ts";
import { prepare } from "./prepare.ts";
import { Resolver } from "./resolver.ts";
import { standalone } from "./standalone.ts";
import { table } from "./table.ts";
import type { PluginTable } from "./built_in.ts";

const joinAsWorker = "On Node.js, join a cluster as a worker: run `npx mycnet invite --type " +
  "rhizomorph` beside a full node, and `npx mycnet join <token>` here.";

/** As a lazy module, it runs once, and before a simulation starts. */
const warmUp = lazyModule(seedTlsRandom);

/** The built-in plugins that have been loaded. A user's plugin may have the name of one. */
const loaded = new WeakSet<Plugin<unknown>>();

/** Returns a row of the table that notes its plugin in {@linkcode loaded}. */
function notingLoad(row: PluginTable[string]): PluginTable[string] {
  return {
    ...row,
    async load() {
      const module = await row.load();
      loaded.add(module.default);
      return module;
    },
  };
}

const rows: PluginTable = Object.fromEntries(
  Object.entries(table).map(([name, row]) => [name, notingLoad(row)]),
);

/** @param named the plugins that count as declared, whatever the configuration. */
function catalogOf(resolver: Resolver, named: readonly string[]): PluginCatalog {
  const declared = Object.fromEntries(named.map((it) => [it, true]));
  return {
    builtIns: resolver.builtIns,
    required: resolver.required,
    settings: settingsPlugin,
    async resolve(config, options) {
      const type = await nodeTypeOf(config.node, options.baseDir);
      if (type === "sclerotia") requireDeno("A full or standalone node", joinAsWorker);
      const plugins = { ...declared, ...config.plugins };
      return await resolver.resolve({ ...config, plugins }, type, options);
    },
    checkNeeds: (entries, config) => resolver.checkNeeds(entries, config),
    providerOf: (capability) => resolver.providerOf(capability),
    isDefault: (name, config) => resolver.isDefault(name, config),
    isBuiltIn: (plugin) => plugin === settingsPlugin || loaded.has(plugin),
    remedyFor: (name, config) => resolver.remedyFor(name, config),
    withPlugins(plugins) {
      const own = plugins.filter((it) => typeof it !== "string");
      const names = plugins.map((it) => typeof it === "string" ? it : it.name);
      return catalogOf(resolver.with(own), [...named, ...names]);
    },
    prepare,
    warmUp,
    standalone,
    warnOfUnfinishedWork,
    planClient: async (...args) => await (await import("./connect/plan.ts")).planClient(...args),
    adapter: contractAdapter,
    withReadiness,
  };
}

/** The plugin catalog that the entry points pass to core. */
export const catalog: PluginCatalog = catalogOf(new Resolver(rows), []);

/** The loader of every built-in plugin, by name. */
export const builtIns: BuiltIns = catalog.builtIns;
