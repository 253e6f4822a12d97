/**
 * Jobs whose outcome another engine waits for, as rows.
 *
 * When such a job ends, its queue stores the outcome in an outbox for the watcher, apart from the
 * job and its retention. The watcher's shard fetches the outcomes in order, and acknowledges them
 * once it has committed them. It pulls, so that it can tell when it has all outcomes up to a time.
 */
import { type JobOptions, type QueueDefinition, type Slot, slot } from "../../../core/mod.ts";

/** One shard of a type. Only a node that may serve the type gets its outcomes. */
export interface OutcomeOwner {
  readonly type: string;
  readonly shard: number;
}

/** Who waits for a job. */
export interface Watcher extends OutcomeOwner {
  /** Tells the owner what the outcome is for. */
  readonly tag: Uint8Array;
}

/** How a watched job is added. If its id is known, that job is watched instead. */
export interface Watch {
  readonly watcher: Watcher;
  /** True if the job was added before. If it is gone, that is its outcome. */
  readonly wasAdded?: boolean | undefined;
  /** True if a failed or cancelled job with that id is to run again. */
  readonly retries?: boolean | undefined;
  readonly stop?: JobStop | undefined;
}

/** How a watched job has ended. */
export interface JobOutcome {
  readonly id: string;
  readonly tag: Uint8Array;
  /** Undefined if the queue no longer has the job. */
  readonly state?: "completed" | "failed" | "cancelled" | undefined;
  readonly result?: Uint8Array | undefined;
  readonly reason?: string | undefined;
  /** True if a job without a result may have taken effect. */
  readonly isUncertain?: boolean | undefined;
  /** True if it has failed for want of further attempts, and not by an error that forbids them. */
  readonly isExhausted?: boolean | undefined;
  /** When it ended, on the clock of the queue's primary. */
  readonly at: number;
}

/** A request for the oldest outcomes of an owner. */
export interface OutcomeRequest extends OutcomeOwner {
  /** The positions of the outcomes that the owner has committed. They are deleted first. */
  readonly acknowledged: readonly string[];
  /** If this is still the queue's `history`, it holds the request while it has no outcome. */
  readonly waitsIn?: string | undefined;
}

/** The oldest outcomes of an owner. */
export interface OutcomePage {
  readonly outcomes: readonly (readonly [position: string, outcome: JobOutcome])[];
  readonly hasMore: boolean;
  /** See `EngineShard.history`. After a change, the owner must watch its jobs again. */
  readonly history: string;
}

/** Keeps a job from having further attempts. */
export interface JobStop {
  /** True if a running attempt is to be aborted. It still completes the job if it returns. */
  readonly aborts: boolean;
  /** True if the job still runs again for as long as the outcome of an attempt is unknown. */
  readonly needsCertainty: boolean;
}

/** The queues plugin, for an engine that waits for jobs. Each request may be repeated. */
export interface WatchedJobs {
  add(
    definition: QueueDefinition,
    input: unknown,
    options: JobOptions & { readonly id: string },
    watch: Watch,
    requestId?: string,
  ): Promise<unknown>;
  outcomes(queue: string, request: OutcomeRequest, signal: AbortSignal): Promise<OutcomePage>;
}

/** The slot to which the queues plugin contributes. */
export const watchedJobs: Slot<WatchedJobs> = slot("mycnet.watched_jobs");
