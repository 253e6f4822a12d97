/** The `mycnet.stores` plugin: shared stores, in the coordination engine or in spores. */
import {
  coordination,
  definePlugin,
  emptyConfig,
  live,
  memberStates,
  type Plugin,
  type Presence,
  type Schema,
  type Scope,
  settings,
  type SharedStore,
  type SharedStores,
  sharedStores,
  spores,
  tableUsed,
} from "../../../core/mod.ts";
import { checkName } from "../../shared/coordination/names.ts";
import { deferMethods, type MethodKinds } from "../../shared/node/deferred_methods.ts";
import { deferOnClient } from "../../shared/node/deferred_part.ts";
import { lazyModule } from "../../shared/node/lazy_module.ts";
import { servedStoreEngines } from "../../shared/stores/served_engines.ts";
import { storeOpened, storeTable } from "../../shared/stores/tables.ts";
import { OpenedSchemas } from "./routes/opened_schemas.ts";

const needs = {
  engines: live(coordination),
  served: live(servedStoreEngines),
  settings: live(settings),
  states: live(memberStates),
  spores: live(spores),
};

/** The scope of this plugin, for its parts. */
export type StoresScope = Scope<unknown, typeof needs>;

const methods: MethodKinds<SharedStore<Schema<unknown, unknown>>> = {
  get: "promise",
  record: "promise",
  list: "promise",
  set: "promise",
  delete: "promise",
  write: "promise",
  update: "promise",
  watch: "watch",
  watchAll: "watch",
};

const callerModule = lazyModule(() => import("./caller.ts"));
const presenceModule = lazyModule(() => import("./presence/part.ts"));

const plugin: Plugin<SharedStores> = definePlugin({
  name: "mycnet.stores",
  summary: "Small key-value stores that all nodes share, on any coordination plugin.",
  provides: sharedStores,
  needs,
  config: emptyConfig,
  async setup(scope): Promise<SharedStores> {
    const { host, needs, own, lasting } = scope;
    const schemas = lasting("store schemas", () => new OpenedSchemas());
    own(host.on(storeOpened, ({ tier, name, schema }) => schemas.remember(tier, name, schema)));
    const [node] = needs.settings;
    const part = await deferOnClient(
      scope,
      node,
      callerModule,
      (it) => it.startCaller(scope, schemas),
    );
    const presence = await deferOnClient(
      scope,
      node,
      presenceModule,
      (it) => it.startPresence(scope),
    );
    return {
      presence(owner, topic, schema): Presence<typeof schema> {
        checkName(topic);
        const kinds: MethodKinds<Presence<typeof schema>> = {
          track: "promise",
          list: "promise",
          watch: "watch",
        };
        return deferMethods(presence, kinds, (open) => open(owner, topic, schema));
      },
      open(owner, name, schema, options) {
        const tier = options.tier ?? "primary";
        if (tier === "primary") host.emit(tableUsed, storeTable(name));
        host.emit(storeOpened, { name, tier, schema });
        checkName(name);
        return deferMethods<SharedStores, SharedStore<typeof schema>>(
          part,
          methods,
          (it) => it.open(owner, name, schema, options),
        );
      },
    };
  },
});
export default plugin;
