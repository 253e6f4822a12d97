/** The dependencies of the `mycnet.stores` plugin. */
import { coordination, live, memberStates, type Scope, spores } from "../../../core/mod.ts";
import { clockChecks } from "../../shared/node/cluster_clock.ts";
import { servedStoreEngines } from "../../shared/stores/served_engines.ts";

export const needs = {
  clocks: live(clockChecks),
  engines: live(coordination),
  served: live(servedStoreEngines),
  states: live(memberStates),
  spores: live(spores),
};

/** The scope of this plugin, for its parts. */
export type StoresScope = Scope<unknown, typeof needs>;
