/**
 * Chooses a worker's next job, and starts it.
 *
 * Waiting jobs are listed in several _indexes_ (jobs.ts), and the next job is the first of one of
 * them. The choice goes by priority and then by age, with two exceptions:
 *
 * - A job that a version of the worker (a _reader_) has refused is not offered to that version
 *   again.
 * - A suspect needs one of the worker's few slots for those. The primary announces the suspect, the
 *   worker offers a slot, and only then does the job start.
 */
import { type Isolation, isolationOf } from "../../../shared/calls/suspects.ts";
import { priorities } from "../../shared/jobs.ts";
import { refuseJob } from "./ending.ts";
import { type Attempt, type Job, type Jobs, positionOf } from "./jobs.ts";
import { isSuspectIndex, readyIndexes } from "./keys.ts";
import { newerVersionReason } from "./outcome.ts";
import type { Queue } from "./queue.ts";
import { afterStart } from "./rate.ts";

/** A worker's slots for suspects. See ../worker/worker_suspects.ts. */
export interface SuspectReport {
  /** The number of the worker's suspects that have no outcome yet. */
  readonly held: number;
  /** The kind of the slot that the worker offers for one more suspect. */
  readonly offered?: Isolation | undefined;
  /** The `nextSuspect` of the latest answer that the worker has received. */
  readonly expected?: Isolation | undefined;
  /** The tokens of the suspects that have given up their slots. */
  readonly waiting?: readonly string[] | undefined;
}

/** What a worker can run. */
export interface WorkerAbilities {
  /** See `SyncRequest.reader`. */
  readonly reader: string;
  readonly version: number;
  readonly suspects: SuspectReport;
}

/**
 * Starts the next job that this version of the worker has not refused.
 * @returns `skipped` if that job must wait for its key's rate or another worker, so that another
 * may be next, and undefined if this worker can start no job now.
 */
export function startJob(
  queue: Queue,
  attempt: Attempt,
  abilities: WorkerAbilities,
  time: number,
): Job | "skipped" | undefined {
  const { jobs, meta } = queue;
  const { reader, version } = abilities;
  if (!mayStart(queue, time)) return undefined;
  const index = indexForWorker(queue, attempt.worker.id, abilities);
  if (index === undefined) return undefined;
  const job = jobs.first(index)!;
  // A job that is handed back returns to this position.
  attempt.turn = positionOf(job.place);
  attempt.since = job.at;
  if (job.version > version) {
    // Refuse it here. On a round trip to the worker, later jobs would overtake it.
    const reason = newerVersionReason(job.version, version);
    refuseJob({ queue, job, attempt, time }, { kind: "unreadable", reason, reader });
    return "skipped";
  }
  const keyLimitedUntil = queue.keys.tryStart(job, time);
  if (keyLimitedUntil > 0) {
    queue.schedule(job, keyLimitedUntil, time);
    return "skipped";
  }
  meta.window = afterStart(meta.window, meta.settings, time);
  attempt.isolation = isolationOfJob(queue, job);
  attempt.history = queue.history;
  job.attempts++;
  job.progress = undefined;
  job.latestLost = undefined;
  queue.running.add(job, attempt, time);
  return job;
}

/** Returns how a worker must run its next job, if that is a suspect and may start now. */
export function nextSuspect(queue: Queue, reader: string, time: number): Isolation | undefined {
  if (!mayStart(queue, time)) return undefined;
  const index = firstIndex(queue.jobs, reader, () => true);
  if (index === undefined || !isSuspectIndex(index)) return undefined;
  return isolationOfJob(queue, queue.jobs.first(index)!);
}

/** True if a job waits, and neither a pause nor the queue's own limits keep it from starting. */
function mayStart(queue: Queue, time: number): boolean {
  const { paused, counts, settings } = queue.meta;
  return !paused && counts.waiting > 0 && counts.running < settings.concurrency &&
    queue.limitedUntil(time) === 0;
}

/** Returns the index from which a worker gets its next job, if it gets one. */
function indexForWorker(
  queue: Queue,
  worker: string,
  { reader, suspects }: WorkerAbilities,
): string | undefined {
  // If a suspect is next, the worker gets nothing until it has heard so and can offer a slot.
  // Otherwise other jobs would always fill it first. After that, they may pass the suspect.
  const hasHeardOfSuspect = suspects.expected !== undefined;
  if (!hasHeardOfSuspect) {
    const index = firstIndex(queue.jobs, reader, () => true);
    return index === undefined || isSuspectIndex(index) ? undefined : index;
  }
  const isWanted = (index: string): boolean =>
    !isSuspectIndex(index) || hasSlot(queue, worker, suspects, index);
  return firstIndex(queue.jobs, reader, isWanted);
}

/** True if a worker may start the first suspect of an index. */
function hasSlot(queue: Queue, worker: string, report: SuspectReport, index: string): boolean {
  if (report.offered === undefined) return false;
  const running = [...queue.running.byWorker.get(worker)?.values() ?? []]
    .filter((it) => it.attempt!.isolation);
  // The offered slot is used up if the worker has been assigned a suspect since its report.
  if (running.length > report.held) return false;
  // A slot in which a suspect runs alone suits any. A `limited` one is shared with other suspects.
  if (report.offered === "alone") return true;
  return isolationOfJob(queue, queue.jobs.first(index)!) === "limited";
}

/** Returns which kind of slot a job needs, or undefined if it is no suspect. */
function isolationOfJob({ meta }: Queue, { losses, attempts }: Job): Isolation | undefined {
  const isLastAttempt = attempts + 1 >= meta.settings.attempts;
  return isolationOf(losses, isLastAttempt);
}

/**
 * Returns the wanted index whose first job is next for a version of the worker. A job that only
 * other versions have refused has the turn that it would have had without them.
 */
function firstIndex(
  jobs: Jobs,
  reader: string,
  isWanted: (index: string) => boolean,
): string | undefined {
  const hasNext = (index: string) => jobs.table.first(index) !== undefined && isWanted(index);
  let first = readyIndexes.find(hasNext);
  // Refused jobs are in indexes of their own, whose names list the versions that have refused them.
  for (const index of Object.keys(jobs.meta.unread)) {
    const isRefusedByReader = index.includes(reader);
    if (isRefusedByReader || !hasNext(index)) continue;
    if (first === undefined || compareTurns(jobs, index, first) < 0) first = index;
  }
  return first;
}

/** Orders two indexes by their first jobs: by priority, then suspects first, then by position. */
function compareTurns(jobs: Jobs, a: string, b: string): number {
  const jobA = jobs.first(a)!;
  const jobB = jobs.first(b)!;
  const rankA = priorities.indexOf(jobA.priority ?? "normal");
  const rankB = priorities.indexOf(jobB.priority ?? "normal");
  if (rankA !== rankB) return rankA - rankB;
  if (isSuspectIndex(a) !== isSuspectIndex(b)) return isSuspectIndex(a) ? -1 : 1;
  return positionOf(jobA.place) - positionOf(jobB.place);
}
