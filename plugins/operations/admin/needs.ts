/** The dependencies of the `admin` plugin. */
import {
  adminRoutes,
  databases,
  delivery,
  live,
  memberStates,
  nodeControl,
  peers,
  type Scope,
  services,
  settings,
  store,
  views,
} from "../../../core/mod.ts";
import { deferredParts } from "../../shared/node/deferred_part.ts";
import { loopStalls } from "../../shared/node/loop_stalls.ts";
import { applicationSources } from "../../shared/views/application_status.ts";
import type { AdminConfig } from "./config.ts";

export const needs = {
  settings,
  control: nodeControl,
  peers: live(peers),
  services: live(services),
  delivery: live(delivery),
  views: live(views),
  store: live(store),
  databases: live(databases),
  routes: live(adminRoutes),
  parts: live(deferredParts),
  states: live(memberStates),
  stalls: live(loopStalls),
  application: live(applicationSources),
};

/** The scope of this plugin, for its parts. */
export type AdminPluginScope = Scope<AdminConfig, typeof needs>;
