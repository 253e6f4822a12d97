/** The dependencies of the `views` plugin. */
import { deferredParts } from "../../../shared/node/deferred_part.ts";
import { adminRoutes } from "../../../../core/contracts/admin.ts";
import { coordination } from "../../../../core/contracts/coordination.ts";
import { discovery } from "../../../../core/contracts/discovery.ts";
import { identity, nodeRemoval, policy } from "../../../../core/contracts/identity.ts";
import { messenger } from "../../../../core/contracts/messenger.ts";
import { maintenance, nodeControl, settings } from "../../../../core/contracts/node.ts";
import { peers } from "../../../../core/contracts/peers.ts";
import { balancer, services } from "../../../../core/contracts/services.ts";
import { live } from "../../../../core/kernel/plugin.ts";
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
};
