/** The dependencies of the `replication-log` plugin. */
import {
  coordination,
  databases,
  holders,
  identity,
  live,
  maybe,
  nodeControl,
  peers,
  policy,
  type Scope,
  settings,
  store,
} from "../../../core/mod.ts";
import { lastNames } from "../../shared/certificates/last_names.ts";
import { upgrade } from "../../shared/node/cluster_format.ts";
import type { LogConfig } from "./settings/config.ts";

export const needs = {
  identity,
  policy,
  peers,
  coordination,
  store: maybe(store),
  disk: maybe(databases),
  settings: maybe(settings),
  control: maybe(nodeControl),
  lastNames: live(lastNames),
  upgrades: live(upgrade),
  holders: live(holders),
};

/** The scope of this plugin, for its parts. */
export type LogScope = Scope<LogConfig, typeof needs>;
