/** The dependencies of the `mycnet.backups` plugin. */
import {
  coordination,
  cron,
  databases,
  identity,
  live,
  maybe,
  replication,
  replicationLog,
  s3Credentials,
  type Scope,
  settings,
  spores,
} from "../../../core/mod.ts";
import { raftBackups } from "../../shared/backup/raft_backups.ts";
import { clockChecks } from "../../shared/node/cluster_clock.ts";
import { auditLogs } from "../../shared/node/audit.ts";
import { shards } from "../shards/contract.ts";
import { outboxReceivers } from "../shards/outbox/receiver.ts";
import { restoreComparisons } from "../shared/partial_restores.ts";
import type { BackupsConfig } from "./config.ts";

export const needs = {
  clocks: live(clockChecks),
  settings,
  identity,
  spores,
  cron: maybe(cron),
  credentials: maybe(s3Credentials),
  engine: coordination,
  logs: live(replicationLog),
  shards: live(shards),
  memories: live(replication),
  raftBackups: live(raftBackups),
  disks: live(databases),
  audits: live(auditLogs),
  receivers: live(outboxReceivers),
  comparisons: live(restoreComparisons),
};

/** The scope of this plugin, for its parts. */
export type BackupsScope = Scope<BackupsConfig, typeof needs>;
