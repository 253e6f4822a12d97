/** All workloads, under the names that `--workloads` takes. */
export * from "./authorize.ts";
export * from "./cron.ts";
export * from "./disk_sessions.ts";
export * from "./history.ts";
export * from "./indexes.ts";
export * from "./jobs.ts";
export * from "./locks.ts";
export * from "./log.ts";
export * from "./memory_sessions.ts";
export * from "./messages.ts";
export * from "./partitions.ts";
export * from "./presence.ts";
export * from "./regions.ts";
export * from "./runs.ts";
export * from "./services.ts";
export * from "./stores.ts";
export * from "./transactions.ts";
