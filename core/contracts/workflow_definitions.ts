/** The definition of a workflow, and what sessions and transactions may do with its runs. */
import type { SchemaInput, SchemaOutput } from "../kernel/schema.ts";
import type { AnySchema } from "./services.ts";

/** The schemas of a workflow's signals, by name. */
export type SignalSchemas = Readonly<Record<string, AnySchema>>;

/** The second argument of `defineWorkflow`. Its schemas must be synchronous. */
export interface WorkflowParts<
  I extends AnySchema,
  O extends AnySchema | undefined,
  S extends SignalSchemas,
  R extends SignalSchemas = SignalSchemas,
  T extends AnySchema | undefined = AnySchema | undefined,
  E extends AnySchema | undefined = AnySchema | undefined,
> {
  /** A run stays on the version that started it. Raise it for an incompatible change. */
  readonly version: number;
  /** The schema of a run's input. */
  readonly input: I;
  /** The schema of a run's result. Without it, no result is stored. */
  readonly output?: O;
  /** The signals that a run can be sent. */
  readonly signals?: S;
  /** The schemas of the replies, for the signals that can be sent with `request`. */
  readonly replies?: R;
  /** The schema of the status that the body sets. */
  readonly status?: T;
  /** The schema of the events that the body and its steps emit. */
  readonly events?: E;
  /**
   * Fields of the input and the signals that are removed on purpose, such as `"author.bio"`. Any
   * other field that its sender declares blocks the run until the code has it.
   */
  readonly retiredFields?: readonly string[];
  /** How long a completed or cancelled run is kept, and its id stays taken. Default `"7d"`. */
  readonly keep?: number | string;
  /** How long a failed run is kept. Default: until it is retried or deleted. */
  readonly keepFailed?: number | string;
  /**
   * The number of shards, from 1 to 256, and so the most hosts that run its bodies at once. It is
   * fixed when the workflow is first hosted. Default 12.
   */
  readonly shards?: number;
  /**
   * Blocks a run whose body has a bug, such as a `TypeError`, until a fix is deployed. Default
   * true. With false, the run fails instead, and its steps are undone.
   */
  readonly blockOnBugs?: boolean;
}

/** The contract shared by a workflow's clients and hosts. Created by `defineWorkflow`. */
export interface WorkflowDefinition<
  I extends AnySchema = AnySchema,
  O extends AnySchema | undefined = AnySchema | undefined,
  S extends SignalSchemas = SignalSchemas,
  R extends SignalSchemas = SignalSchemas,
  T extends AnySchema | undefined = AnySchema | undefined,
  E extends AnySchema | undefined = AnySchema | undefined,
> {
  /** The cluster-wide name. No service or session type may have it. */
  readonly name: string;
  /** Its schemas and settings. */
  readonly workflow: WorkflowParts<I, O, S, R, T, E>;
}

/** The input that starts a run of a workflow. */
export type WorkflowInput<D extends WorkflowDefinition> = SchemaInput<D["workflow"]["input"]>;

/** The result of a workflow's runs. */
export type WorkflowResult<D> = D extends WorkflowDefinition<AnySchema, infer O>
  ? O extends AnySchema ? SchemaOutput<O> : undefined
  : never;

/** The schemas of a definition's signals. */
export type WorkflowSignals<D extends WorkflowDefinition> = NonNullable<D["workflow"]["signals"]>;

/** The schemas of a definition's replies. */
export type WorkflowReplies<D extends WorkflowDefinition> = NonNullable<D["workflow"]["replies"]>;

/** Has a signal start its run if that does not exist. Both are stored together. */
export interface StartOption<D extends WorkflowDefinition = WorkflowDefinition> {
  /** The input of the new run. */
  readonly start?: { readonly input: WorkflowInput<D> };
}

/** A run that a transaction or a session's handler starts or signals, if it commits. */
export interface RunSender<D extends WorkflowDefinition, Sent> {
  /** Starts the run, unless its id is taken. */
  start(input: WorkflowInput<D>): Sent;
  /** Sends a signal. */
  signal<K extends keyof WorkflowSignals<D> & string>(
    name: K,
    value: SchemaInput<WorkflowSignals<D>[K]>,
    options?: StartOption<D>,
  ): Sent;
}
