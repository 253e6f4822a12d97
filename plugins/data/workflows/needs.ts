/** The dependencies of the `mycnet.workflows` plugin. */
import {
  coordination,
  identity,
  live,
  maybe,
  nodeControl,
  peers,
  policy,
  replicationLog,
  type Scope,
  services,
  settings,
  tracer,
  transactions,
} from "../../../core/mod.ts";
import { suspects } from "../../shared/calls/suspects.ts";
import { auditLogs } from "../../shared/node/audit.ts";
import { clockChecks } from "../../shared/node/cluster_clock.ts";
import { shards } from "../shards/contract.ts";
import { watchedJobs } from "../shared/watched_jobs.ts";

export const needs = {
  identity,
  peers,
  policy,
  services,
  suspects,
  shards: maybe(shards),
  settings: maybe(settings),
  control: maybe(nodeControl),
  clocks: live(clockChecks),
  transactions: live(transactions),
  watchedJobs: live(watchedJobs),
  logs: live(replicationLog),
  engines: live(coordination),
  tracers: live(tracer),
  audits: live(auditLogs),
};

/** The scope of this plugin, for its parts. */
export type WorkflowsScope = Scope<unknown, typeof needs>;
