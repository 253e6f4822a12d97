/**
 * Framing: the 12-byte header, message types, message prefixes, and frame readers and writers.
 * @module
 */
import { LaneScheduler } from "./writer.ts";

export * from "./format.ts";
export * from "./prefix.ts";
export * from "./types.ts";
export * from "./fragment.ts";
export * from "./writer.ts";
export * from "./reader.ts";

/**
 * Chooses the priority lane that sends next, by deficit round robin.
 * @deprecated Use {@linkcode LaneScheduler}.
 */
export const Turns: typeof LaneScheduler = LaneScheduler;
/**
 * Chooses the priority lane that sends next, by deficit round robin.
 * @deprecated Use {@linkcode LaneScheduler}.
 */
export type Turns = LaneScheduler;
