/** Keeps the ids and keys that release 9 would refuse out of a cluster that may go back to it. */
import { Buffer } from "node:buffer";
import { CallError, type ReplicationLog } from "../../../core/mod.ts";
import { notFinalized } from "../../shared/node/cluster_format.ts";
import type { NewJob } from "./jobs.ts";

/** The first format that stores them. */
export const longIdFormat = 10;
/** The limits of release 9, in bytes. */
const shortBytes = { job: 128, run: 200 } as const;

/** True if a job's id or key needs {@linkcode longIdFormat}. */
export function hasLongName({ id = "", key = "" }: Pick<NewJob, "id" | "key">): boolean {
  return Buffer.byteLength(id) > shortBytes.job || Buffer.byteLength(key) > shortBytes.job;
}

/** Returns the refusal of such a job. */
export function longNameError(): CallError {
  return refusalOf(`a job's id or key of over ${shortBytes.job} bytes`);
}

/** True if the cluster has the format. @param hosted a type whose shards this node hosts. */
export function storesLongIds([log]: Iterable<ReplicationLog>, hosted: string): boolean {
  return (log?.routes(hosted).format ?? 0) >= longIdFormat;
}

/** Checks a new run's id on a node that hosts a type. @throws `not_finalized`. */
export function checkRunIdFormat(logs: Iterable<ReplicationLog>, hosted: string, id: string): void {
  if (Buffer.byteLength(id) <= shortBytes.run || storesLongIds(logs, hosted)) return;
  throw refusalOf(`a run's id of over ${shortBytes.run} bytes`);
}

/** Only a `CallError` reaches the caller of a handler that throws it. */
function refusalOf(feature: string): CallError {
  const { code, message } = notFinalized(longIdFormat, feature);
  return new CallError(code, message, { mayHaveRun: false });
}
