/** The shard store, as its users see it. Start with `ShardCopy`. */
export type { Cut } from "./cuts/cut.ts";
export { CutRows } from "./cuts/cut_rows.ts";
export { MemoryCut } from "./cuts/memory_cut.ts";
export type { PrimaryTerm } from "./cuts/primary_term.ts";
export { type CopySource, ShardDatabases, type StoredType } from "./databases.ts";
export * from "./repair/loss_rows.ts";
export { encodeBulk, encodeReceipts, isBulkEntry } from "./replication/bulk_entry.ts";
export { ChangeBatch, entryBytesOf, type PendingChange } from "./replication/change_batch.ts";
export { changedKeys, encodeWithDifferences } from "./replication/differences.ts";
export type { ShardCopy } from "./copy/shard_copy.ts";
export type { GroupFamily } from "./memory/key_cache.ts";
export { WriteHooks } from "./copy/write_hooks.ts";
