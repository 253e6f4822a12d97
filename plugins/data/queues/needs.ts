/** The dependencies of the `mycnet.queues` plugin. */
import {
  coordination,
  identity,
  live,
  peers,
  policy,
  type Scope,
  services,
  sessions,
  tracer,
} from "../../../core/mod.ts";
import { auditLogs } from "../../shared/node/audit.ts";
import { memoryShortages } from "../../shared/node/memory_shortage.ts";
import { upgrade } from "../../shared/node/cluster_format.ts";
import { engineHosts } from "../shards/engines/engine.ts";
import { suspects } from "../../shared/calls/suspects.ts";

export const needs = {
  identity,
  policy,
  peers,
  services,
  suspects,
  sessions: live(sessions),
  engineHosts: live(engineHosts),
  engines: live(coordination),
  upgrades: live(upgrade),
  tracers: live(tracer),
  audits: live(auditLogs),
  shortages: live(memoryShortages),
};

/** The scope of this plugin, for its parts. */
export type QueuesScope = Scope<unknown, typeof needs>;
