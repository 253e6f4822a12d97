/**
 * Memory replication: page checkpoints, striping over several paths, and primary/backup roles.
 * @module
 */
export * from "./chunk.ts";
export * from "./receiver.ts";
export * from "./record.ts";
export * from "./sender.ts";
export * from "./striping.ts";
