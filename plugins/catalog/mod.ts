/** Joins the built-in plugins to core, which imports none of them. Start reading at table.ts. */
import { type BuiltIns, type Plugin, seedTlsRandom } from "../../core/mod.ts";
import type { PluginCatalog } from "../../core/node/catalog.ts";
import { nodeTypeOf, settingsPlugin } from "../cluster/settings/plugin.ts";
import { serveForProgram } from "../communication/services/program_service.ts";
import { withReadiness } from "../communication/services/when_ready.ts";
import { lazyModule } from "../shared/node/lazy_module.ts";
import { warnOfUnfinishedWork } from "../shared/node/unfinished_work.ts";
import { contractAdapter } from "./adapters/adapter.ts";
import { prepare } from "./prepare.ts";
import { Resolver } from "./resolver.ts";
import { standalone } from "./standalone.ts";
import { table } from "./table.ts";

/** As a lazy module, it runs once, and before a simulation starts. */
const warmUp = lazyModule(seedTlsRandom);

/** @param own the program's plugins, which count as declared. */
function catalogWith(own: readonly Plugin<unknown>[]): PluginCatalog {
  const rows = own.map((it) => [it.name, { load: () => Promise.resolve({ default: it }) }]);
  const resolver = new Resolver({ ...table, ...Object.fromEntries(rows) });
  const declared = Object.fromEntries(own.map((it) => [it.name, true]));
  return {
    builtIns: resolver.builtIns,
    required: resolver.required,
    settings: settingsPlugin,
    async resolve(config, options) {
      const type = await nodeTypeOf(config.node, options.baseDir);
      const plugins = { ...declared, ...config.plugins };
      return await resolver.resolve({ ...config, plugins }, type, options);
    },
    checkNeeds: (entries, config) => resolver.checkNeeds(entries, config),
    providerOf: (capability) => resolver.providerOf(capability),
    isDefault: (name, config) => resolver.isDefault(name, config),
    remedyFor: (name, config) => resolver.remedyFor(name, config),
    withPlugins: (plugins) => catalogWith([...own, ...plugins]),
    prepare,
    warmUp,
    standalone,
    warnOfUnfinishedWork,
    planClient: async (...args) => await (await import("./connect/plan.ts")).planClient(...args),
    adapter: contractAdapter,
    serve: serveForProgram,
    withReadiness,
  };
}

/** The plugin catalog that the entry points pass to core. */
export const catalog: PluginCatalog = catalogWith([]);

/** The loader of every built-in plugin, by name. */
export const builtIns: BuiltIns = catalog.builtIns;
