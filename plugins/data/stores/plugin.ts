/** The `mycnet.stores` plugin: shared stores, in the coordination engine or in spores. */
import {
  adminRoutes,
  type Coordination,
  coordination,
  definePlugin,
  emptyConfig,
  healthSources,
  type Host,
  invalidOption,
  type LiveList,
  memberState,
  onAbort,
  oneOf,
  option,
  type Plugin,
  type Schema,
  type SharedStores,
  sharedStores,
  type Spores,
  spores,
  type StoreOptions,
  type StoreOwner,
  tableUsed,
  textOf,
  validateStrictly,
} from "../../../core/mod.ts";
import { checkName } from "../../shared/coordination/names.ts";
import { ClusterClock, withAgreedTime } from "../../shared/node/cluster_clock.ts";
import { LatentTables } from "../../shared/stores/latent_tables.ts";
import { storeOpened, storeTable } from "../../shared/stores/tables.ts";
import { needs, type StoresScope } from "./needs.ts";
import { RemotePages } from "./presence/remote_pages.ts";
import { Roster } from "./presence/roster.ts";
import { type NodePresence, PresenceTopic } from "./presence/topic.ts";
import { Tracker } from "./presence/tracker.ts";
import { RestoreGate } from "./table/restore_gate.ts";
import { OpenedSchemas } from "./routes/opened_schemas.ts";
import { storeRoutes } from "./routes/routes.ts";
import { TableStore } from "./table/table_store.ts";
import { limitTombstones } from "./table/tombstone_limit.ts";
import { UnreadableValues } from "./table/unreadable_values.ts";
import { guardOnceUsed } from "../../shared/node/owner_guard.ts";

const rules = { tier: oneOf(["primary", "latent"]), bound: option.boolean };

/** How often a watch checks for the engine that replaces a stopped one, in ms. */
const pollIntervalMs = 100;

const plugin: Plugin<SharedStores> = definePlugin({
  name: "mycnet.stores",
  summary: "Small key-value stores that all nodes share, on any coordination plugin.",
  provides: sharedStores,
  needs,
  config: emptyConfig,
  setup(scope): SharedStores {
    const { host, needs, own, contribute, lasting } = scope;
    // A `ttl` counts from the cluster's time, so that a wrong clock neither cuts nor extends it.
    const timedHost = withAgreedTime(host, new ClusterClock(host, needs.clocks));
    const schemas = lasting("store schemas", () => new OpenedSchemas());
    own(host.on(storeOpened, ({ tier, name, schema }) => schemas.remember(tier, name, schema)));
    needs.served.each((served) => {
      const routes = storeRoutes(timedHost, served, schemas.ofTier(served.tier));
      return contribute(adminRoutes, routes);
    });

    let gate: RestoreGate | undefined;
    own({ [Symbol.dispose]: () => gate?.[Symbol.dispose]() });
    const gated = (engine: Coordination): RestoreGate => {
      if (gate?.engine === engine) return gate;
      gate?.[Symbol.dispose]();
      return gate = new RestoreGate(host, engine);
    };
    const unreadable = own(new UnreadableValues(host));
    contribute(healthSources, () => unreadable.health());
    const openPresence = startPresence(scope);
    const notePresence = guardOnceUsed(scope, "presence", [spores]);
    const noteStore = {
      primary: guardOnceUsed(scope, "shared stores", [coordination]),
      latent: guardOnceUsed(scope, "latent stores", [spores]),
    };
    return {
      presence(owner, topic, schema) {
        checkName(topic);
        notePresence();
        return openPresence(owner, topic, schema);
      },
      open(owner, name, schema, options) {
        checkStoreArguments(schema, options);
        const tier = options.tier ?? "primary";
        noteStore[tier]();
        host.emit(tableUsed, tier === "primary" ? storeTable(name) : `latent/${name}`);
        host.emit(storeOpened, { name, tier, schema });
        if (options.tier === "latent") {
          const engine = () =>
            new LatentTables(host, owner.spores(), options.bound === true, limitTombstones);
          return new TableStore(host, engine, name, schema, { unreadable });
        }
        const replaced = (signal: AbortSignal) => nextEngine(host, owner, needs.engines, signal);
        const engine = () => gated(owner.coordination());
        return new TableStore(timedHost, engine, name, schema, { replaced, unreadable });
      },
    };
  },
});
export default plugin;

/** Waits for the engine that a reload starts. Returns false if the node stops or the signal aborts. */
async function nextEngine(
  host: Host,
  owner: StoreOwner,
  engines: LiveList<Coordination>,
  signal: AbortSignal,
): Promise<boolean> {
  const isWanted = () => !owner.isStopping() && !signal.aborted;
  while (isWanted()) {
    await host.sleep(pollIntervalMs, signal).catch(() => {});
    if (engines.size > 0) break;
  }
  return isWanted();
}

/** The options of either tier. */
interface AnyStoreOptions {
  readonly tier?: unknown;
  readonly bound?: unknown;
}

/** Checks the arguments with which a store is opened. @throws `invalid_argument`. */
function checkStoreArguments(schema: Schema<unknown, unknown>, options: StoreOptions): void {
  if (schema?.["~standard"] === undefined) {
    throw invalidOption("node.store", "the second argument must be the schema of the values");
  }
  validateStrictly<AnyStoreOptions>("node.store", options, rules);
  if ((options as AnyStoreOptions).bound && options.tier !== "latent") {
    const problem = '"bound" needs { tier: "latent" }; to expire a key, write it with a ttl';
    throw invalidOption("node.store", problem);
  }
}

/** Implements `node.presence`. Nothing starts before its first call. */
function startPresence(scope: StoresScope): NonNullable<SharedStores["presence"]> {
  let node: NodePresence | undefined;
  return (owner, topic, schema) => {
    node ??= startNodePresence(scope, owner.spores(), owner.id);
    return new PresenceTopic(node, topic, schema);
  };
}

function startNodePresence(scope: StoresScope, first: Spores, self: string): NodePresence {
  const { host, own, needs, closing } = scope;
  let current = first;
  const spores = (): Spores => current;
  const roster = new Roster();
  const tracker = own(new Tracker(host, spores, self, roster));
  // A forced reload replaces the table.
  own(needs.spores.each((next) => {
    current = next;
    tracker.republish();
  }));
  // The links are still open then.
  own(onAbort(closing, () => tracker[Symbol.dispose]()));
  scope.contribute(
    healthSources,
    () =>
      tracker.failure === undefined
        ? { status: "healthy" }
        : { status: "degraded", reason: `cannot publish presence: ${textOf(tracker.failure)}` },
  );
  const stateOf = (node: string) => memberState(needs.states, node);
  let others: RemotePages | undefined;
  return {
    host,
    tracker,
    roster,
    closed: closing,
    async followOthers() {
      await current.catchingUp();
      if (!closing.aborted) {
        others ??= own(new RemotePages({ host, spores, self, roster, stateOf }));
      }
    },
  };
}
