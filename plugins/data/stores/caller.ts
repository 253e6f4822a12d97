/** The part of the plugin that reads and writes stores. */
import {
  adminRoutes,
  type Coordination,
  type Host,
  type LiveList,
  type SharedStores,
  type StoreOwner,
} from "../../../core/mod.ts";
import { LatentTables } from "../../shared/stores/latent_tables.ts";
import type { StoresScope } from "./plugin.ts";
import { RestoreGate } from "./restore_gate.ts";
import type { OpenedSchemas } from "./routes/opened_schemas.ts";
import { storeRoutes } from "./routes/routes.ts";
import { TableStore } from "./table_store.ts";
import { limitTombstones } from "./tombstone_limit.ts";

/** How often a watch checks for the engine that replaces a stopped one, in ms. */
const pollIntervalMs = 100;

/** Starts the part. */
export function startCaller(
  { host, needs, own, contribute }: StoresScope,
  schemas: OpenedSchemas,
): SharedStores {
  needs.served.each((served) => {
    const routes = storeRoutes(host, served, schemas.ofTier(served.tier));
    return contribute(adminRoutes, routes);
  });

  let gate: RestoreGate | undefined;
  own({ [Symbol.dispose]: () => gate?.[Symbol.dispose]() });
  const gated = (engine: Coordination): RestoreGate => {
    if (gate?.engine === engine) return gate;
    gate?.[Symbol.dispose]();
    return gate = new RestoreGate(host, engine);
  };
  return {
    open(owner, name, schema, options) {
      if (options.tier === "latent") {
        const engine = () =>
          new LatentTables(host, owner.spores(), options.bound === true, limitTombstones);
        return new TableStore(host, engine, name, schema);
      }
      const replaced = (signal: AbortSignal) => nextEngine(host, owner, needs.engines, signal);
      return new TableStore(host, () => gated(owner.coordination()), name, schema, replaced);
    },
  };
}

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
