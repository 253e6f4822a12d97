/**
 * Remembers which gateway client has added a job with an id: the job's _origin_.
 *
 * All clients share a queue's ids. Without the origin, a client that repeats a call would be told
 * that its own job is a duplicate. And a client that picks another client's id would believe that
 * its job was added. These rows can outlast the job:
 *
 *       id/@call/<call>                    this call has added its job
 *       id/@origin/<id>/<client>/<input>   this client has taken a known id, with this input
 *
 * Each part is a digest. The rows have the form of known ids, so every release expires, repairs and
 * deletes them. No user's id starts with `@`.
 */
import { decode } from "@mycnet/protocols/codec";
import { shortDigest } from "../../../shared/calls/gateway_client.ts";
import type { NewJob } from "../../shared/jobs.ts";
import type { Job, Jobs } from "./jobs.ts";

/** How long a call is remembered, in ms. `@mycnet/client` repeats one for 10 minutes at most. */
const callMs = 15 * 60_000;

/** Returns the row of the call that adds a job, if the client has named it. */
function callRow({ origin }: Pick<NewJob, "origin">): string | undefined {
  return origin?.call && `id/@call/${origin.call}`;
}

/** True if an earlier attempt of the same call has added the job. */
export function isRetry(jobs: Jobs, added: Pick<NewJob, "origin">): boolean {
  const row = callRow(added);
  return row !== undefined && jobs.table.get(row) !== undefined;
}

/** Records the origin of a new job, after its id has been recorded. */
export function rememberOrigin(jobs: Jobs, added: NewJob, time: number): void {
  const { id, origin } = added;
  if (origin === undefined) return;
  const call = callRow(added);
  if (call !== undefined) keepUntil(jobs, call, time + callMs);
  const knownUntil = jobs.table.get<number>(`id/${id}`) ?? 0;
  if (knownUntil <= time) return;
  const input = origin.input ?? inputDigest(added.key, added.input);
  keepUntil(jobs, `${originPrefix(id!, knownUntil)}${origin.client}/${input}`, knownUntil);
}

/** True if a client's duplicate has the id of someone else's job, with another input or key. */
export function isConflict(jobs: Jobs, added: NewJob, earlier: Job | undefined): boolean {
  if (added.origin === undefined) return false;
  const recorded = recordedOrigin(jobs, added.id!);
  const isRecorded = earlier === undefined ||
    (recorded !== undefined && recorded.client === earlier.addedBy);
  const first = isRecorded ? recorded : originOf(jobs, earlier);
  if (first === undefined || first.client === added.origin.client) return false;
  return first.input !== added.origin.input && first.input !== inputDigest(added.key, added.input);
}

interface FirstAdd {
  readonly client: string | undefined;
  readonly input: string;
}

function originOf(jobs: Jobs, job: Job): FirstAdd {
  return { client: job.addedBy, input: inputDigest(job.key, jobs.inputOf(job)) };
}

function recordedOrigin({ table }: Jobs, id: string): FirstAdd | undefined {
  const prefix = originPrefix(id, table.get<number>(`id/${id}`)!);
  const [row] = table.scan(prefix, prefix, 1);
  if (row === undefined) return undefined;
  const [key] = row;
  const [client, input] = key.slice(prefix.length).split("/");
  return { client, input };
}

/**
 * The digest includes the id's expiry, so that a deleted job's row does not apply to a later job.
 */
function originPrefix(id: string, knownUntil: number): string {
  return `id/@origin/${shortDigest(id, knownUntil)}/`;
}

/**
 * An input that cannot be decoded is hashed as bytes, so that it does not fail the adds of its
 * batch.
 */
function inputDigest(key: string | undefined, input: Uint8Array): string {
  try {
    return shortDigest(key ?? null, decode(input));
  } catch {
    return shortDigest(key ?? null, input);
  }
}

function keepUntil(jobs: Jobs, row: string, time: number): void {
  jobs.table.set(row, time);
  jobs.expireAt(row, time);
}
