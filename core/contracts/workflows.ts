/** Durable workflows: async functions whose steps are stored, so that a run survives its host. */
import { type Capability, capability } from "../kernel/plugin.ts";
import type { SchemaInput, SchemaOutput } from "../kernel/schema.ts";
import type { JobInput, JobOptions, JobResult, QueueDefinition } from "./queues.ts";
import type { AnySchema, HandlerLog, ReadinessProbe, ServeOptions } from "./services.ts";
import type { TransactionBodyContext } from "./transactions.ts";
import type {
  StartOption,
  WorkflowDefinition,
  WorkflowInput,
  WorkflowReplies,
  WorkflowResult,
  WorkflowSignals,
} from "./workflow_definitions.ts";

export type * from "./workflow_definitions.ts";

/** The limits of workflows. */
export const workflowLimits = {
  /** The maximum number of steps of one run. Waits and recorded values count too. */
  steps: 25_000,
  /** The maximum size of an encoded input, result or signal, in bytes. */
  valueBytes: 256 * 1024,
  /** The maximum total size of the results of one run's steps, in bytes. */
  historyBytes: 32 * 1024 * 1024,
  /** The maximum number of signals that a run has not received yet. */
  signals: 1000,
  /** The maximum size of an encoded status or event, in bytes. */
  eventBytes: 64 * 1024,
  /** The maximum number of events that a body emits between two waits. */
  turnEvents: 256,
  /** Their maximum total size, in bytes. */
  turnBytes: 512 * 1024,
} as const;

/** A signal that `run.receive` has returned. Test its `name` to narrow it. */
export type ReceivedSignal<D extends WorkflowDefinition, K extends keyof WorkflowSignals<D>> =
  K extends unknown ?
      & {
        /** The signal's name. */
        readonly name: K;
        /** Its value. */
        readonly value: SchemaOutput<WorkflowSignals<D>[K]>;
      }
      & (K extends keyof WorkflowReplies<D> ? {
          /** Answers the sender's `request`. Only the first answer counts. */
          reply(value: SchemaInput<WorkflowReplies<D>[K]>): void;
          /** Has the sender's `request` throw `signal_refused` with this reason. */
          refuse(reason: string): void;
        }
        : unknown)
    : never;

/** What a subscriber of a run gets. */
export type RunUpdate<D extends WorkflowDefinition = WorkflowDefinition> =
  | {
    /** The run has a new status. */
    readonly type: "status";
    readonly status: SchemaOutput<NonNullable<D["workflow"]["status"]>>;
  }
  | {
    /** The body, or the named step, has emitted an event. */
    readonly type: "event";
    readonly event: SchemaOutput<NonNullable<D["workflow"]["events"]>>;
    readonly step?: string;
  }
  | {
    /** An attempt of a step begins to emit. The step's earlier events are of a failed attempt. */
    readonly type: "attempt";
    readonly step: string;
    readonly attempt: number;
  };

/** The part of a step's context that streams. */
export interface StepEmitter<D extends WorkflowDefinition = WorkflowDefinition> {
  /** Sends an event to the run's subscribers. */
  emit(event: SchemaInput<NonNullable<D["workflow"]["events"]>>): void;
}

/** Lets a cancellation or failure of the run abort a step or a job. */
export interface AbortOptions {
  /** Aborts the attempt's `signal`. If the attempt then throws, it counts as having had no effect. */
  readonly abortable?: boolean;
}

/** The context of one attempt of a step, or of its undo. */
export interface StepContext extends HandlerLog {
  /** The same in every attempt, and different for every other step and undo. */
  readonly idempotencyKey: string;
  /** The attempt's number, from 1. */
  readonly attempt: number;
  /** Aborts at the time limit, when the run leaves this node, or to cancel the step. */
  readonly signal: AbortSignal;
}

/** The options that tell the runs in flight what a deploy has done to a step. */
export interface StepChangeOptions {
  /** Declares that the step is no earlier step under another name, so it may run. */
  readonly isNew?: boolean;
  /** The step's former names. A run that has one keeps its result and its idempotency key. */
  readonly renamedFrom?: string | readonly string[];
}

/** The options of a step. Durations are `"1h"` or milliseconds. */
export interface StepOptions<T, Context = StepContext> extends StepChangeOptions {
  /**
   * How often the step is tried before its error goes to the body. An attempt whose host crashes
   * counts. By default it is retried for 12 hours, and then waits for an operator.
   */
  readonly attempts?: number;
  /** The wait before the first retry. It doubles, with jitter. Default 1 s. */
  readonly backoff?: number | string;
  /** The time limit of one attempt. Default: none, or 10 s for a transaction. */
  readonly timeout?: number | string;
  /** Reverses the finished step if the run fails or is cancelled. It is retried too. */
  readonly undo?: (result: T, context: Context) => unknown;
}

/**
 * The second argument of a workflow's body. The body may await only these methods' promises.
 * `Extra` has the members that a wrapper of yours adds to each step's context.
 */
export interface WorkflowRun<D extends WorkflowDefinition = WorkflowDefinition, Extra = unknown>
  extends HandlerLog {
  /** The run's id. */
  readonly id: string;
  /** Runs `work` with retries, and stores its outcome under a name that is unique in the run. */
  step<T>(
    name: string,
    work: (context: StepContext & StepEmitter<D> & Extra) => T,
    options?: StepOptions<Awaited<T>, StepContext & Extra> & AbortOptions,
  ): Promise<Awaited<T>>;
  /** Runs a step as a transaction, which takes effect exactly once. So does its undo. */
  transaction<T>(
    name: string,
    work: (tx: TransactionBodyContext) => T,
    options?: StepOptions<Awaited<T>, TransactionBodyContext>,
  ): Promise<Awaited<T>>;
  /** Runs a step as a job, with the queue's workers, retries and limits. */
  job<Q extends QueueDefinition>(
    name: string,
    queue: Q,
    input: JobInput<Q>,
    options?:
      & AbortOptions
      & Pick<JobOptions, "key" | "priority">
      & Pick<StepOptions<JobResult<Q>, StepContext & Extra>, "undo">
      & StepChangeOptions,
  ): Promise<JobResult<Q>>;
  /** Starts a run of a workflow, by default with a new id, and waits for its result. */
  child<C extends WorkflowDefinition>(
    name: string,
    workflow: C,
    input: WorkflowInput<C>,
    options?:
      & { readonly id?: string }
      & Pick<StepOptions<WorkflowResult<C>, StepContext & Extra>, "undo">
      & StepChangeOptions,
  ): Promise<WorkflowResult<C>>;
  /** Waits for a duration, or until a date. */
  sleep(name: string, until: number | string | Date): Promise<void>;
  /** Receives the next signal of a name, also one that was sent earlier. */
  signal<K extends keyof WorkflowSignals<D> & string>(
    name: K,
  ): Promise<SchemaOutput<WorkflowSignals<D>[K]>>;
  /** Receives the next signal of a name, or undefined after the timeout. */
  signal<K extends keyof WorkflowSignals<D> & string>(
    name: K,
    options: { readonly timeout?: number | string | Date },
  ): Promise<SchemaOutput<WorkflowSignals<D>[K]> | undefined>;
  /** Receives the oldest signal that has one of these names, also one that was sent earlier. */
  receive<K extends keyof WorkflowSignals<D> & string>(
    names: readonly K[],
  ): Promise<ReceivedSignal<D, K>>;
  /** Receives the oldest signal that has one of these names, or undefined after the timeout. */
  receive<K extends keyof WorkflowSignals<D> & string>(
    names: readonly K[],
    options: { readonly timeout?: number | string | Date },
  ): Promise<ReceivedSignal<D, K> | undefined>;
  /** Cancels a step, job, child or sleep, and aborts it if it runs. Its promise then rejects. */
  cancel(name: string): void;
  /** Sets the status that clients read and follow. */
  setStatus(status: SchemaInput<NonNullable<D["workflow"]["status"]>>): void;
  /** Sends an event to the run's subscribers, once. */
  emit(event: SchemaInput<NonNullable<D["workflow"]["events"]>>): void;
  /** Returns the time as `Date.now` does, and records it under a name or else its position. */
  now(name?: string): number;
  /** Returns a number as `Math.random` does, and records it under a name or else its position. */
  random(name?: string): number;
  /** Starts the run again with no steps. It keeps its id and the signals that it has not received. */
  continueAsNew(input: WorkflowInput<D>): Promise<never>;
  /** Starts the run again on another version, which this node must host. */
  continueAsNew<N extends WorkflowDefinition>(input: WorkflowInput<N>, version: N): Promise<never>;
}

/**
 * The body of a workflow. It runs again after each wait, so its effects belong in steps.
 * `Extra` has the members that a wrapper of yours adds to the run and its steps' contexts.
 */
export type WorkflowBody<D, Extra = unknown> = D extends WorkflowDefinition<infer I, infer O> ? (
    input: SchemaOutput<I>,
    run: WorkflowRun<D, Extra> & Extra,
  ) => O extends AnySchema ? SchemaInput<O> | Promise<SchemaInput<O>> : unknown
  : never;

/** The state of a run. A `blocked` one needs other code, and a `stuck` one needs an operator. */
export type RunState =
  | "running"
  | "waiting"
  | "blocked"
  | "stuck"
  | "completed"
  | "failed"
  | "cancelled";

/** A run in a listing. */
export interface RunSummary {
  /** The run's id. */
  readonly id: string;
  /** The version of the workflow that runs it. */
  readonly version: number;
  /** Its state. */
  readonly state: RunState;
  /** When it was started. */
  readonly startedAt: Date;
  /** When it entered its state. */
  readonly changedAt: Date;
  /** When it goes on without a signal, if it is waiting. */
  readonly wakesAt: Date | undefined;
  /** Why it is blocked, stuck, failed or being undone, or which failure its body never awaited. */
  readonly reason: string | undefined;
}

/** The attempts of a step, or of its undo. */
export interface StepProgress {
  /** An `abandoned` step had no outcome when its run finished. */
  readonly state: "running" | "waiting" | "stuck" | "completed" | "failed" | "abandoned";
  /** The number of attempts that have started. */
  readonly attempts: number;
  /** The last five failed attempts. */
  readonly failures: readonly {
    readonly node: string;
    readonly reason: string;
    readonly at: Date;
  }[];
  /** When its wait or backoff ends. */
  readonly dueAt: Date | undefined;
  /** When it got its outcome. */
  readonly endedAt: Date | undefined;
  /** The message of its error, if it has failed. */
  readonly error: string | undefined;
}

/** A step in a run's timeline. */
export interface StepInfo extends StepProgress {
  /** Its name. Generated names start with `@`. */
  readonly name: string;
  /** The method of the run that created it. */
  readonly kind: "step" | "transaction" | "job" | "child" | "sleep" | "signal" | "now" | "random";
  /** When the body first reached it, or a retry had it run again. */
  readonly startedAt: Date;
  /** True for a wait for a signal that has timed out. Its state is `completed`. */
  readonly timedOut?: true;
  /** Its result, if it is completed. */
  readonly result: unknown;
  /** The queue and job, or the workflow and run, that it has started. */
  readonly target: { readonly name: string; readonly id: string } | undefined;
  /** Its undo, once that has started. */
  readonly undo: StepProgress | undefined;
  /** Set if it was undone before a retry: when it had started then, and that undo. */
  readonly earlier?: { readonly startedAt: Date; readonly undo: StepProgress };
}

/** A run with its timeline. */
export interface RunInfo extends RunSummary {
  /** Its input. */
  readonly input: unknown;
  /** Its result, if it is completed. */
  readonly result: unknown;
  /** The workflow and run that started it, if it is a child. */
  readonly parent: { readonly name: string; readonly id: string } | undefined;
  /** The names of the signals that it has not received yet. */
  readonly signals: readonly string[];
  /** The status that its body has set. */
  readonly status?: unknown;
  /** Its steps, in the order of their start. */
  readonly steps: readonly StepInfo[];
}

/** The client of one run. Each request is retried for 30 s across failovers. */
export interface RunClient<D extends WorkflowDefinition = WorkflowDefinition> {
  /** The run's id. */
  readonly id: string;
  /**
   * Starts the run durably. If the id is taken, nothing changes and `duplicate` is true.
   * `timeout` and `signal` limit the request, and not the run.
   */
  start(
    input: WorkflowInput<D>,
    options?: { readonly timeout?: number | string; readonly signal?: AbortSignal },
  ): Promise<RunClient<D> & { readonly duplicate: boolean }>;
  /**
   * Waits until the run has finished, by default without a time limit.
   * @throws `run_failed`; `run_stuck`; `cancelled`; `not_found`; `deadline_exceeded`; `aborted`.
   */
  result(
    options?: { readonly timeout?: number | string; readonly signal?: AbortSignal },
  ): Promise<WorkflowResult<D>>;
  /**
   * Like `start` followed by `result`, but a short run takes only one round trip.
   * @throws as those two; `invalid_argument` if the run was started with another input.
   */
  execute(
    input: WorkflowInput<D>,
    options?: { readonly timeout?: number | string; readonly signal?: AbortSignal },
  ): Promise<WorkflowResult<D>>;
  /** Sends a signal durably. @throws `not_found`; `conflict` if the run has ended. */
  signal<K extends keyof WorkflowSignals<D> & string>(
    name: K,
    value: SchemaInput<WorkflowSignals<D>[K]>,
    options?: StartOption<D> & { readonly idempotencyKey?: string },
  ): Promise<void>;
  /**
   * Sends a signal durably, and waits for the body's reply, by default for 30 s.
   * @throws as `signal`; `signal_refused`; `conflict` if the run ends without a reply.
   */
  request<K extends keyof WorkflowReplies<D> & keyof WorkflowSignals<D> & string>(
    name: K,
    value: SchemaInput<WorkflowSignals<D>[K]>,
    options?: StartOption<D> & {
      readonly idempotencyKey?: string;
      readonly timeout?: number | string;
      readonly signal?: AbortSignal;
    },
  ): Promise<SchemaOutput<WorkflowReplies<D>[K]>>;
  /** Returns the status that the body has set, if it has. @throws `not_found`. */
  getStatus(): Promise<SchemaOutput<NonNullable<D["workflow"]["status"]>> | undefined>;
  /**
   * Streams the run's statuses and events until it has finished, also through failovers. It starts
   * after the `sequence` in `after`, or else with the oldest that is kept.
   */
  subscribe(
    options?: { readonly after?: number | undefined; readonly signal?: AbortSignal },
  ): AsyncIterableIterator<{ readonly sequence: number; readonly value: RunUpdate<D> }>;
  /** Returns the run with its timeline, if it is stored. */
  get(): Promise<RunInfo | undefined>;
  /**
   * Has the run undo its steps and end. With `force`, it ends at once and undoes nothing.
   * @returns false if it is already ending. @throws `not_found`.
   */
  cancel(options?: { readonly force?: boolean }): Promise<boolean>;
  /**
   * Resumes a failed, cancelled, stuck or blocked run. Its failed and undone steps run again.
   * @returns false for any other run.
   * @throws `not_found`; `conflict` for a finished child, which its parent retries, and if a step
   * without an undo came after an undone one.
   */
  retry(): Promise<boolean>;
  /**
   * Resumes a stuck run without its stuck undo. A stuck step counts as failed.
   * @returns false for any other run. @throws `not_found`.
   */
  skip(): Promise<boolean>;
  /**
   * Deletes a finished run, which frees its id.
   * @returns false if there is no such run. @throws `conflict` if it has not finished.
   */
  delete(): Promise<boolean>;
}

/** The numbers of a workflow's runs. */
export interface WorkflowStatus {
  /** The workflow's name. */
  readonly name: string;
  /** The number of stored runs in each state. */
  readonly counts: Readonly<Record<RunState, number>>;
  /** The number of unfinished runs of each version that has any. */
  readonly versions: Readonly<Record<string, number>>;
}

/** Selects runs for `retryMany`, `cancelMany` or `deleteMany`. */
export interface BulkRunOptions<State extends RunState = RunState> {
  /** The runs that are in this state when the operation begins. */
  readonly state: State;
  /** Only those on this version. */
  readonly version?: number | undefined;
  /** Only those that entered the state at or after this time. */
  readonly since?: Date | undefined;
  /** Only those that entered the state before this time. */
  readonly until?: Date | undefined;
  /** Stops the operation when it aborts. The runs that it has changed stay so. */
  readonly signal?: AbortSignal | undefined;
  /** Gets the numbers of the selected runs that were changed and that were left alone so far. */
  readonly onProgress?: ((changed: number, skipped: number) => void) | undefined;
}

/** All runs of one workflow. */
export interface RunCollection {
  /**
   * Streams the runs that are in a state when it begins. A run that changes meanwhile may be missed
   * or, if the state is `running` or `waiting`, repeated.
   */
  list(state: RunState): AsyncIterableIterator<RunSummary>;
  /** Counts the runs. */
  status(): Promise<WorkflowStatus>;
  /** Retries each selected run once, and returns their number. It skips those that refuse. */
  retryMany(options: BulkRunOptions<"failed" | "cancelled" | "stuck" | "blocked">): Promise<number>;
  /** Cancels the selected runs, and returns their number. It skips those that refuse. */
  cancelMany(options: BulkRunOptions<"running" | "waiting" | "blocked" | "stuck">): Promise<number>;
  /** Deletes the selected runs, and returns their number. */
  deleteMany(options: BulkRunOptions<"completed" | "failed" | "cancelled">): Promise<number>;
}

/** Options of `node.host` for a workflow. All versions on a node must have the same. */
export type HostWorkflowOptions = Pick<ServeOptions, "allow" | "authorize">;

/** Hosts and starts workflows. */
export interface Workflows {
  /** Hosts one version of a workflow until disposed. @throws `duplicate_handler`. */
  host<D extends WorkflowDefinition>(
    definition: D,
    body: NoInfer<WorkflowBody<D>>,
    options?: HostWorkflowOptions,
  ): AsyncDisposable & ReadinessProbe;
  /** Returns the client of one run. */
  run<D extends WorkflowDefinition>(definition: D, id: string): RunClient<D>;
  /** Returns all runs of a workflow. */
  runs(definition: WorkflowDefinition): RunCollection;
}

/** The capability token of {@linkcode Workflows}. */
export const workflows: Capability<Workflows> = capability("mycnet.workflows");
