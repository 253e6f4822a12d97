/** The dependencies of the `mycnet.shards` plugin. */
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
  transactions,
} from "../../../core/mod.ts";
import { auditLogs } from "../../shared/node/audit.ts";
import { outboxReceivers } from "./outbox/receiver.ts";

export const needs = {
  services,
  log: replicationLog,
  databases,
  identity,
  policy,
  peers,
  messenger,
  settings: maybe(settings),
  control: maybe(nodeControl),
  engines: live(coordination),
  audits: live(auditLogs),
  receivers: live(outboxReceivers),
  transactions: live(transactions),
};

/** The scope of this plugin, for its parts. */
export type ShardsScope = Scope<unknown, typeof needs>;
