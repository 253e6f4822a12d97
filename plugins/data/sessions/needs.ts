/** The dependencies of the `sessions` plugin. */
import {
  coordination,
  databases,
  identity,
  live,
  maybe,
  messenger,
  nodeControl,
  peers,
  policy,
  replicationLog,
  type Scope,
  services,
  settings,
  store,
  transactions,
} from "../../../core/mod.ts";
import { auditLogs } from "../../shared/node/audit.ts";
import { outboxReceivers } from "../shards/outbox/receiver.ts";
import { suspects } from "../../shared/calls/suspects.ts";

export const needs = {
  services,
  log: replicationLog,
  databases,
  identity,
  policy,
  peers,
  messenger,
  suspects,
  settings: maybe(settings),
  control: maybe(nodeControl),
  engines: live(coordination),
  stores: live(store),
  audits: live(auditLogs),
  receivers: live(outboxReceivers),
  transactions: live(transactions),
};

/** The scope of this plugin, for its parts. */
export type SessionsScope = Scope<unknown, typeof needs>;
