/**
 * Primary-backup replication of sharded logs, with in-sync copies.
 *
 * It follows PacificA (Lin and others, MSR-TR-2008-25): a consistent store holds each shard's
 * members, the primary commits an entry once all of them have it, and any of them may take over.
 * Logs are matched as in Raft, by the epoch and sequence number of the preceding entry.
 * @module
 */
export * from "./copy.ts";
export * from "./entries.ts";
export { type ShardHost, withFailureDomains } from "./failure_domains.ts";
export * from "./hold_down.ts";
export * from "./keys.ts";
export * from "./messages.ts";
export * from "./placement.ts";
export * from "./primary.ts";
export * from "./read_leases.ts";
export * from "./storage.ts";
export * from "./verification.ts";
