/** Raft and the default plugins that are built on coordination, as one import. */

export * as file from "./cluster/storage/file.ts";
export * as raft from "./cluster/coordination/raft.ts";
export * as failovers from "./operations/failovers/plugin.ts";
export * as replicationLog from "./data/replication_log/plugin.ts";
export * as transactions from "./data/transactions/plugin.ts";
export * as sessions from "./data/sessions/plugin.ts";
export * as upgrade from "./operations/upgrade/plugin.ts";
export * as queues from "./data/queues/plugin.ts";
export * as workflows from "./data/workflows/plugin.ts";
export * as backups from "./data/backups/plugin.ts";
