/** The dependencies of the `mycnet.backups` plugin. */
import {
  coordination,
  cron,
  databases,
  identity,
  live,
  maybe,
  replicationLog,
  s3Credentials,
  type Scope,
  settings,
  spores,
} from "../../../core/mod.ts";
import { auditLogs } from "../../shared/node/audit.ts";
import { restoreComparisons } from "../shared/partial_restores.ts";
import { sessionShards } from "../shards/requests/requests.ts";
import { outboxReceivers } from "../shards/outbox/receiver.ts";
import type { BackupsConfig } from "./config.ts";

export const needs = {
  settings,
  identity,
  spores,
  cron: maybe(cron),
  credentials: maybe(s3Credentials),
  engine: coordination,
  logs: live(replicationLog),
  shards: live(sessionShards),
  disks: live(databases),
  audits: live(auditLogs),
  receivers: live(outboxReceivers),
  comparisons: live(restoreComparisons),
};

/** The scope of this plugin, for its parts. */
export type BackupsScope = Scope<BackupsConfig, typeof needs>;
