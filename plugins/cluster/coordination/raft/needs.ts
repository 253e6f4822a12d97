/** The dependencies of the `raft` plugin. */
import {
  discovery,
  identity,
  live,
  maybe,
  messenger,
  peers,
  policy,
  type Scope,
  services,
  settings,
  spores,
  store,
} from "../../../../core/mod.ts";
import { lastNames } from "../../../shared/certificates/last_names.ts";
import { clockChecks } from "../../../shared/node/cluster_clock.ts";
import type { RaftConfig } from "./config.ts";

export const needs = {
  identity,
  policy,
  messenger,
  peers,
  services,
  settings,
  store: maybe(store),
  sources: live(discovery),
  spores: live(spores),
  lastNames: live(lastNames),
  clocks: live(clockChecks),
};

/** The scope of this plugin, for its parts. */
export type RaftScope = Scope<RaftConfig, typeof needs>;
