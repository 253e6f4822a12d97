/** The dependencies of the `views` plugin. */
import { deferredParts } from "../../../shared/node/deferred_part.ts";
import {
  adminRoutes,
  balancer,
  coordination,
  discovery,
  identity,
  live,
  maintenance,
  membership,
  messenger,
  nodeControl,
  nodeRemoval,
  peers,
  policy,
  type Scope,
  services,
  settings,
} from "../../../../core/mod.ts";
import { recorders } from "../../../../core/node/recorder.ts";

/** The plugin's required capabilities. */
export const needs = {
  settings,
  control: nodeControl,
  identity,
  policy,
  peers,
  messenger,
  services,
  maintenance,
  removal: nodeRemoval,
  recorders: live(recorders),
  parts: live(deferredParts),
  routes: live(adminRoutes),
  balancers: live(balancer),
  discoveries: live(discovery),
  engines: live(coordination),
  memberships: live(membership),
};

/** The scope of this plugin, for its parts. */
export type ViewsScope = Scope<unknown, typeof needs>;
