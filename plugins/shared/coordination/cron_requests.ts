/**
 * How a request for a manual run is written in the table of jobs.
 *
 * A request is the key `request:<at>:<job>`, bound to the lease of the node that asks, so it cannot
 * outlive that node. It is open only while it is newer than the job's record. Claiming the run
 * writes the record, so a request starts at most one run. Nodes that know no requests ignore the
 * key, and see the run as an ordinary one that they must not overlap.
 */
import type { TableEntry } from "../../../core/mod.ts";

/** A request for a manual run. */
export interface RunRequest {
  /** The time of the run. */
  readonly at: number;
  /** The revision of the request's key. */
  readonly revision: number;
}

/** The oldest request among `entries` that is newer than the job's record. */
export function openRequest(
  job: string,
  entries: Iterable<TableEntry>,
  recordRevision: number,
): RunRequest | undefined {
  for (const { key, revision } of entries) {
    const at = requestedTime(job, key);
    if (at !== undefined && revision > recordRevision) return { at, revision };
  }
  return undefined;
}

/** The key of a request for a run with the time `at`. */
export function requestKey(job: string, at: number): string {
  return `request:${at}:${job}`;
}

/** The time in a key that requests a run of this job; undefined for any other key. */
function requestedTime(job: string, key: string): number | undefined {
  if (!key.startsWith("request:")) return undefined;
  const at = Number(/^request:(\d{1,14}):/.exec(key)?.[1]);
  return key === requestKey(job, at) && isManual({ at }) ? at : undefined;
}

/**
 * Whether a run was started by hand. Scheduled times are whole seconds and manual ones never are.
 * A field would not do: nodes that do not know it drop it when they write the record.
 */
export function isManual({ at }: { readonly at: number }): boolean {
  return at % 1000 > 0;
}

/** The time for a manual run: now, moved off whole seconds and off the times of earlier runs. */
export function manualTime(nowMs: number, runs: readonly { readonly at: number }[]): number {
  let at = Math.floor(nowMs);
  while (!isManual({ at }) || runs.some((it) => it.at === at)) at++;
  return at;
}
