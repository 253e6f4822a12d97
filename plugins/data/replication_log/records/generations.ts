/**
 * The _drop record_ `<log>/drop`, which says which generations of a log exist.
 *
 * Dropping a log starts an empty generation (commands/drop.ts). Resharding first stores a _plan_
 * for a new generation, fills that, and then switches to it (commands/layouts.ts).
 */
import { z } from "zod";
import { boundedInt, logLimits } from "../../../../core/mod.ts";
import type { Layouts, ShardLayout } from "../../../shared/shards/layout.ts";
import { parseRecord } from "./parse.ts";

/** The state of a log's drops and layouts. */
export interface DropRecord extends Layouts {
  /** The generation that serves. */
  readonly generation: number;
  /** Set during a drop. Hosts may veto it while it is "proposed". */
  readonly phase?: "proposed" | "deleting" | undefined;
  /** The host that has refused the last proposal. */
  readonly vetoedBy?: string | undefined;
  /** The generation of the latest plan, also after it has ended. */
  readonly planned?: number | undefined;
}

/** The schema of a {@linkcode ShardLayout}. */
export const layoutSchema = z.lazy(() =>
  z.object({
    generation: boundedInt(1),
    shards: boundedInt(1).max(logLimits.shards),
    partitioned: z.boolean(),
  })
);
const dropSchema = z.lazy(() =>
  z.object({
    generation: boundedInt(0),
    phase: z.enum(["proposed", "deleting"]).optional(),
    vetoedBy: z.string().optional(),
    layout: layoutSchema.optional(),
    plan: layoutSchema.unwrap().extend({ node: z.string(), run: z.int() }).optional(),
    planned: boundedInt(1).optional(),
  })
);

/** The record of a log that has none. */
export const neverDropped: DropRecord = { generation: 0 };

/** Decodes a drop record, which may be absent. */
export function decodeDrop(bytes: Uint8Array | undefined): DropRecord {
  return parseRecord(dropSchema, bytes) ?? neverDropped;
}

/** True if a generation serves, or is being filled. */
export function isLive(drop: DropRecord, generation: number | undefined): boolean {
  if (generation === undefined) return false;
  return generation === drop.generation || generation === drop.plan?.generation;
}

/**
 * True if a resharded generation is over. One that is newer than the record knows has not ended.
 */
export function hasEnded(drop: DropRecord, generation: number): boolean {
  const latestKnown = Math.max(drop.generation, drop.planned ?? 0);
  return generation <= latestKnown && !isLive(drop, generation);
}

/**
 * Returns an unused generation. The clock prevents reuse after a restore of the coordination store.
 */
export function nextGeneration({ generation, planned = 0 }: DropRecord, wallTime: number): number {
  return Math.max(generation + 1, planned + 1, Math.floor(wallTime));
}

/** Returns the record after the switch to a layout. */
export function switchedTo({ generation, shards, partitioned }: ShardLayout): DropRecord {
  return { generation, layout: { generation, shards, partitioned } };
}
