/** The dependencies of the `mycnet.queues` plugin. */
import {
  coordination,
  identity,
  live,
  maybe,
  nodeControl,
  peers,
  policy,
  type Scope,
  services,
  tracer,
} from "../../../core/mod.ts";
import { suspects } from "../../shared/calls/suspects.ts";
import { auditLogs } from "../../shared/node/audit.ts";
import { clockChecks } from "../../shared/node/cluster_clock.ts";
import { memoryShortages } from "../../shared/node/memory_shortage.ts";
import { shards } from "../shards/contract.ts";

export const needs = {
  identity,
  policy,
  peers,
  services,
  suspects,
  control: maybe(nodeControl),
  clocks: live(clockChecks),
  shards: live(shards),
  engines: live(coordination),
  tracers: live(tracer),
  audits: live(auditLogs),
  shortages: live(memoryShortages),
};

/** The scope of this plugin, for its parts. */
export type QueuesScope = Scope<unknown, typeof needs>;
