/** The dependencies of the `swim` plugin. */
import {
  discovery,
  gossipTags,
  identity,
  live,
  maybe,
  nodeControl,
  peers,
  policy,
  type Scope,
  settings,
  sockets,
  store,
  transport,
} from "../../../../core/mod.ts";
import { lastNames } from "../../../shared/certificates/last_names.ts";
import type { SwimPluginConfig } from "./config.ts";

export const needs = {
  settings,
  identity,
  peers,
  sockets,
  store,
  control: maybe(nodeControl),
  policies: live(policy),
  transports: live(transport),
  words: live(gossipTags),
  sources: live(discovery),
  lastNames: live(lastNames),
};

/** The scope of this plugin, for its parts. */
export type SwimScope = Scope<SwimPluginConfig, typeof needs>;
