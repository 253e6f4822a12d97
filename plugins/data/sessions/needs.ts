/** The dependencies of the `sessions` plugin. */
import {
  coordination,
  identity,
  live,
  policy,
  replicationLog,
  type Scope,
  services,
  transactions,
} from "../../../core/mod.ts";
import { suspects } from "../../shared/calls/suspects.ts";
import { clockChecks } from "../../shared/node/cluster_clock.ts";
import { historyNeeds } from "./history/scope.ts";
import { shards } from "../shards/contract.ts";
import { outboxReceivers } from "../shards/outbox/receiver.ts";

export const needs = {
  ...historyNeeds,
  shards,
  services,
  log: replicationLog,
  identity,
  policy,
  suspects,
  clocks: live(clockChecks),
  engines: live(coordination),
  transactions: live(transactions),
  receivers: live(outboxReceivers),
};

/** The scope of this plugin, for its parts. */
export type SessionsScope = Scope<unknown, typeof needs>;
