/** A type of sharded data, as a shard's primary sees it. */
import type { Row, SessionRecord } from "@mycnet/protocols/sessions";
import type { Host, SessionDefinition } from "../../../../core/mod.ts";

/** A session type, or the type of an engine. */
export interface ShardType {
  readonly name: string;
  readonly definition: SessionDefinition;
  readonly host: Host;
  /** True if its records are the rows of an engine, which depend on each other. */
  readonly hasEngine: boolean;
  /** See `ReadableState.readOptions`. */
  readonly readOptions?: string;
  /** True if only a shard's primary can tell whether a record has expired. Default: false. */
  mayHaveExpired?(record: SessionRecord): boolean;
  /** Returns the write that stores a record, with the time at which it is due. */
  write(key: string, record: SessionRecord, allocate?: (bytes: number) => Uint8Array): Row;
}

/** Counts what happens to the records of one type. */
export interface Counters {
  changes: number;
  duplicates: number;
  timersFired: number;
  timersFailed: number;
  timersStopped: number;
  expired: number;
}

/** Returns counters that start at 0. */
export function newCounters(): Counters {
  return {
    changes: 0,
    duplicates: 0,
    timersFired: 0,
    timersFailed: 0,
    timersStopped: 0,
    expired: 0,
  };
}
