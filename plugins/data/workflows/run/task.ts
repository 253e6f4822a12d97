/**
 * The types and helpers that the parts of a running workflow share.
 *
 * A task is the unit that a run schedules: a step that the body has reached, or the undo of such a
 * step in a rollback. It joins what the body says about the step (`StepSpec`) with what is stored
 * (`StepRecord`). The other interfaces are the views that a task has of its run, shard and node.
 *
 * A task's `abort` gives up its attempt at once. Its `interrupt` only asks the attempt to stop, and
 * the outcome still counts.
 */
import type { ChurnMap } from "@mycnet/protocols/churn-map";
import type {
  AbortOptions,
  AsyncContext,
  Host,
  JobOptions,
  LogTarget,
  QueueDefinition,
  RateLimitedLogger,
  StepOptions,
  Transactions,
  WorkflowDefinition,
  WorkflowRun,
} from "../../../../core/mod.ts";
import type { QuiesceState } from "../../../shared/node/running_work.ts";
import type { Period } from "../../shared/partial_restores.ts";
import type { EngineShard } from "../../shards/engines/engine.ts";
import type { Isolation, Suspects, SuspectSlot } from "../../../shared/calls/suspects.ts";
import type { Tracing } from "../../../shared/calls/tracing.ts";
import type { WatchedJobs } from "../../shared/watched_jobs.ts";
import type { TimeSlicer } from "../../../shared/node/time_slicer.ts";
import type { Connection } from "../requests/connection.ts";
import type { RunStore } from "../state/store.ts";
import type { Outcome, Progress, RunRecord, StepRecord } from "../state/records.ts";
import { encodeValue } from "../state/values.ts";
import type { ReloadGate } from "../../../shared/node/reload_gate.ts";

/** One hosted version of a workflow. */
export interface Version {
  readonly definition: WorkflowDefinition;
  readonly body: (input: unknown, run: WorkflowRun) => unknown;
  /** Counts the calls in the body's source whose first argument is this string. */
  countLiterals(text: string): number;
}

/** A step as the body describes it. It is not stored: each replay describes it again. */
export interface StepSpec extends Pick<StepRecord, "kind" | "name" | "dueAt"> {
  readonly options?: StepOptions<never, never> & JobOptions & AbortOptions;
  readonly work?: (context: never) => unknown;
  /** The async context in which the body passed `work` and `undo`. */
  readonly context?: AsyncContext;
  /** The names of the signals that it waits for. */
  readonly signals?: readonly string[];
  /** True for `run.receive`, whose value includes the signal's name. */
  readonly namesSignal?: boolean;
  readonly target?: QueueDefinition | WorkflowDefinition;
  readonly input?: Uint8Array;
}

/** A step that the body has reached, or its undo. */
export interface Task {
  readonly spec: StepSpec;
  readonly step: StepRecord;
  /** `step` itself, or `step.undo`. */
  readonly progress: Progress;
  /** Ends the attempt or request that is in flight. */
  abort?: ((reason: unknown) => void) | undefined;
  /** Aborts the signal of the attempt in flight, which is still waited for. */
  interrupt?: (() => void) | undefined;
  isCancelledByBody?: true;
  /** True if it must run although the run is ending, because the body has yet to reach an undo. */
  leadsToUndo?: true;
  /** True while a newer wait for one of its signals has taken its place. */
  isReplaced?: boolean;
  /** True for a wait whose promise nothing awaits for now. It takes no signal. */
  isUnawaited?: boolean;
  /** True if its branch has ended with the body, which never gets its outcome. See branches.ts. */
  isAbandoned?: true;
  /** True while it has lost a race, and nothing awaits it. */
  isLoser?: boolean;
}

/** The outcomes of one queue's jobs, as a run sees them. See host/job_feed.ts. */
export interface QueueFeed {
  readonly problem: string | undefined;
  /** True if a job may have ended before a time without the shard knowing yet. */
  needsCatchUp(time: number): boolean;
  catchUp(): Promise<void>;
  giveUp(reason: string): void;
}

/** The jobs that the runs of a shard wait for. See host/job_outcomes.ts. */
export interface JobWatch {
  /**
   * Returns a queue's epoch (host/sweep.ts). The shard fetches that queue's outcomes from now on.
   */
  epochOf(queue: string): string;
  /** True if a step's job reports its outcome without another request. */
  isWatched(step: StepRecord): boolean;
  feedOf(queue: string): QueueFeed;
}

/** The children that the runs of a shard wait for. See host/child_epochs.ts. */
export interface ChildWatch {
  /** Returns the epoch of a child's workflow (host/sweep.ts). The shard follows it from now on. */
  epochOf(workflow: string): string;
  /** True if a step's child reports its end without another request. */
  isWatched(step: StepRecord): boolean;
}

/** The parts of a node that its workflows share. */
export interface NodeParts {
  readonly host: Host;
  readonly node: string;
  readonly connection: Connection;
  readonly tracing: Tracing;
  readonly log: RateLimitedLogger;
  readonly transactions: Iterable<Transactions>;
  readonly watchedJobs: Iterable<WatchedJobs>;
  readonly suspects: Suspects;
  /** Starts the attempts. One commit may release thousands of them. */
  readonly slicer: TimeSlicer;
  /** Returns the bytes that the cache of waiting runs may take in each shard. */
  readonly runCacheBytes: () => number;
  /** The periods whose changes to some sessions a restore has undone. */
  undonePeriods: readonly Period[];
  /** The tokens of the transaction steps that may commit. */
  readonly commitTokens: Set<string>;
  /** The attempts that a drain or restart waits for, each with the time at which it must end. */
  readonly attempts: ChurnMap<Promise<unknown>, number>;
  /** Keeps long attempts waiting while the node is about to restart. */
  readonly quiescing: QuiesceState;
  /** Keeps attempts waiting while a plugin restarts. */
  readonly gate: ReloadGate;
  isDraining: boolean;
}

/** A workflow on this node. */
export interface WorkflowContext {
  readonly name: string;
  readonly shardCount: number;
  readonly parts: NodeParts;
  readonly versions: ReadonlyMap<number, Version>;
  /** The attempts that have ended on this node. */
  readonly attempts: { completed: number; failed: number };
  /** The runs that have finished on this node, by state. */
  readonly finished: Record<string, number>;
  /** True once the log has said that a body races signals. */
  hasWarnedOfSignals: boolean;
  /** The latest step or undo that keeps failing, with its run's id. Health names it until a time. */
  failingTask:
    | { readonly id: string; readonly label: string; readonly untilMs: number }
    | undefined;
  /** Shows a failed request in the node's health for a while. */
  report(problem: string): void;
}

/** A run, as its body's `run` object sees it. A dry run has no more than this. */
export interface BodyOwner {
  readonly workflow: {
    readonly name: string;
    readonly parts: {
      readonly host: { readonly log: LogTarget };
      readonly log: Pick<RateLimitedLogger, "say">;
    };
  };
  readonly store: Pick<RunStore, "time">;
  readonly record: RunRecord;
  /** Blocks the run, if it is waiting. */
  block(reason: string): void;
}

/** A run, as the code that performs its tasks sees it. */
export interface TaskOwner extends BodyOwner {
  readonly workflow: WorkflowContext;
  readonly shard: EngineShard;
  readonly store: RunStore;
  /** True once the run has left this node's memory. Its tasks must store nothing then. */
  readonly isClosed: boolean;
  /** Waits for a suspect's slot, without holding up other runs. @throws the signal's reason. */
  acquireSlot(isolation: Isolation, signal: AbortSignal): Promise<SuspectSlot>;
  /** Stores a task's outcome. */
  settle(task: Task, outcome: Outcome): void;
  readonly jobs: JobWatch;
  readonly children: ChildWatch;
  /** Tells the senders that wait for the run's replies. */
  replied(): void;
}

/** Returns the version on which a run begins: the wanted one, or else the next higher one. */
export function versionFrom(
  versions: WorkflowContext["versions"],
  wanted: number,
): number | undefined {
  const version = Math.min(...versions.keys().filter((it) => it >= wanted));
  return version === Infinity ? undefined : version;
}

/** True if a task is the undo of its step. */
export function isUndo({ step, progress }: Pick<Task, "step" | "progress">): boolean {
  return progress !== step;
}

/** Encodes a step's result. An undo's result is dropped. @throws as `encodeValue`. */
export function encodeResult(task: Task, value: unknown): Uint8Array | undefined {
  if (value === undefined || isUndo(task)) return undefined;
  return encodeValue(value, () => `the result of ${taskLabel(task)}`);
}

/** True if the body does not want a task's outcome, for now or for good. */
export function isIgnored({ isReplaced, isUnawaited, isAbandoned }: Task): boolean {
  return Boolean(isReplaced || isUnawaited || isAbandoned);
}

/** Names a task in a message. */
export function taskLabel(task: Pick<Task, "step" | "progress">): string {
  return `${isUndo(task) ? "the undo of " : ""}the step ${JSON.stringify(task.step.name)}`;
}

/** Frees a suspect's slot once its outcome can no longer be lost to the next suspect's crash. */
export function releaseWhenCommitted(store: RunStore, slot: SuspectSlot): void {
  const release = (): void => slot[Symbol.dispose]();
  store.committed().then(release, release);
}
