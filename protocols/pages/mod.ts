/**
 * Memory replication: page checkpoints, striping over several paths, and primary/backup roles.
 * @module
 */
import { promoteBackup } from "./record.ts";
import type { PathStatistics } from "./striping.ts";

export * from "./chunk.ts";
export * from "./receiver.ts";
export * from "./record.ts";
export * from "./sender.ts";
export * from "./striping.ts";

/**
 * Returns the roles after the backup is promoted.
 * @deprecated Use {@linkcode promoteBackup}.
 */
export const takenOver: typeof promoteBackup = promoteBackup;

/**
 * The statistics of a path.
 * @deprecated Use {@linkcode PathStatistics}.
 */
export type WayFigures = PathStatistics;
