/** The dependencies of the `mycnet.stores` plugin. */
import { coordination, live, memberStates, type Scope, spores } from "../../../core/mod.ts";
import { servedStoreEngines } from "../../shared/stores/served_engines.ts";

export const needs = {
  engines: live(coordination),
  served: live(servedStoreEngines),
  states: live(memberStates),
  spores: live(spores),
};

/** The scope of this plugin, for its parts. */
export type StoresScope = Scope<unknown, typeof needs>;
