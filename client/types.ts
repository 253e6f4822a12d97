/**
 * The client's types. They are inferred structurally from a service definition, without the
 * runtime.
 */

/** Options of a call. They take precedence over the client's options. */
export interface CallOptions {
  /**
   * The timeout for all attempts together, such as `"5s"` or in ms. For a stream it applies to
   * the first item.
   * Default: the gateway allows each attempt the method's timeout or 5 s, and the client waits 30 s
   * or the method's timeout if that is longer. Without a timeout, a stream may stay idle, and an
   * upload goes on while it makes progress.
   */
  readonly timeout?: number | string;
  /** Cancels the call, including on the server. */
  readonly signal?: AbortSignal;
  /** The maximum attempts for retryable calls. Default: 3, or the number of URLs if higher. */
  readonly attempts?: number;
  /** An ASCII deduplication key. The same gateway, or a session, replays its first response. */
  readonly idempotencyKey?: string;
  /** A key that groups related calls, for balancers and handlers. */
  readonly affinity?: string;
  /** Metadata for the handler. The gateway forwards only the keys that it is configured to. */
  readonly metadata?: Readonly<Record<string, string>>;
  /**
   * Whether a subscription or an endless, idempotent stream is reopened when it breaks. The latter
   * starts again, and so may repeat items. A download resumes if its handler offers `ranges`.
   * Default true.
   */
  readonly resume?: boolean;
  /** Called when a stream is live, and with the cause before each attempt to reopen it. */
  readonly onStatus?: (status: StreamStatus, error?: Error) => void;
  /**
   * Called when a subscription has missed events. The next event waits for its result. Without it,
   * the subscription throws `not_found` with the reason `"events_missed"`.
   */
  readonly onGap?: () => unknown;
}

/** Options that have a method whose `stream` is bytes answer with a file. */
export interface DownloadOptions<As = "blob" | "stream"> extends CallOptions {
  /** `"blob"` returns the whole file, and `"stream"` its bytes as they arrive. */
  readonly as: As;
}

/** Whether a stream is connected. */
export type StreamStatus = "live" | "reconnecting";

/** Options of a client. */
export interface ClientOptions
  extends Pick<CallOptions, "timeout" | "attempts" | "metadata" | "resume"> {
  /**
   * The bearer token or JWT, or a function that is called for it before each request. A call's
   * retries keep its first token while that is valid, and never take a JWT of another subject.
   * After a 401, the function is called once more with `{ isRefused: true }`.
   */
  readonly token?: string | ((request?: { readonly isRefused: true }) => string | Promise<string>);
  /**
   * As in `fetch`: `"include"` sends cookies to a gateway of another origin, which must set
   * `credentials`. Default `"same-origin"`.
   */
  readonly credentials?: "include" | "same-origin" | "omit";
  /** The minimum version of the service, or of a new run. Default: the cluster chooses. */
  readonly version?: number;
  /** Additional headers for each request. */
  readonly headers?: Readonly<Record<string, string>>;
  /**
   * Whether streams share a WebSocket, or use server-sent events. Default: true in a browser's pages
   * and workers, unless `fetch` is set.
   */
  readonly webSocket?: boolean;
  /** The `fetch` implementation. Default: the global one. */
  readonly fetch?: (url: string, init: RequestInit) => Promise<Response>;
}

/** The `"input"` or `"output"` type of a Standard Schema. */
export type Infer<S, Side extends "input" | "output"> = S extends
  { readonly "~standard": { readonly types?: Readonly<Record<Side, infer T>> | undefined } } ? T
  : never;

/** A response type after JSON transport, where undefined becomes null. */
export type JsonAnswer<T> = T extends undefined ? null : T;

/** The return type of a client method. */
export type Result<M> = M extends { stream: infer S extends object }
  ? AsyncIterable<JsonAnswer<Infer<S, "output">>>
  : M extends { output: infer S } ? Promise<JsonAnswer<Infer<S, "output">>>
  : never;

/** What a method uploads. One whose items are bytes also takes a file. */
export type UploadSource<Item> =
  | Iterable<Item>
  | AsyncIterable<Item>
  | ([Item] extends [Uint8Array] ? Blob | ReadableStream<Uint8Array> : never);

/** The further forms of a method whose `stream` is bytes. */
export interface Download<Arguments extends unknown[]> {
  /** Returns the whole file. */
  (...all: [...Arguments, options: DownloadOptions<"blob">]): Promise<Blob>;
  /** Returns the file's bytes as they arrive. */
  (...all: [...Arguments, options: DownloadOptions<"stream">]): Promise<ReadableStream<Uint8Array>>;
}

/** A client function, with the forms of a {@linkcode Download} if its method streams bytes. */
export type WithDownload<M, Arguments extends unknown[], Plain> = M extends
  { stream: infer S extends object }
  ? [Infer<S, "output">] extends [Uint8Array] ? Download<Arguments> & Plain : Plain
  : Plain;

/** The client function for a method. */
export type Method<M, In = M extends { input: infer S } ? Infer<S, "input"> : never> = M extends
  { upload: infer S extends object } ? WithDownload<
    M,
    [input: In, items: UploadSource<Infer<S, "input">>],
    (input: In, items: UploadSource<Infer<S, "input">>, options?: CallOptions) => Result<M>
  >
  : WithDownload<
    M,
    [input: In],
    undefined extends In ? (input?: In, options?: CallOptions) => Result<M>
      : (input: In, options?: CallOptions) => Result<M>
  >;

/** The part of a `defineService` result that the client needs. */
export interface Service {
  /** The method definitions, by name. */
  readonly methods: object;
  /** The schemas of the service's declared errors, by name. */
  readonly errors: object;
}

/** A typed service client, with one function per method. */
export type Client<D extends Service> = {
  readonly [K in keyof D["methods"]]: Method<D["methods"][K]>;
};

/** The part of a `defineSession` result that the client needs. */
export interface SessionType extends Service {
  /** The session's settings, with the schemas of its state and its events. */
  readonly session: { readonly state?: unknown; readonly events?: unknown };
}

/** An event that a session published. */
export interface SessionEvent<T> {
  /** The event's number within its session. Pass it as `after` to resume a subscription. */
  readonly sequence: number;
  /** The published value. */
  readonly value: T;
}

/** The method that a table's record has, unless the table declares one of that name. */
export interface RecordWatch<State> {
  /** Streams the record as it is, and again after each change. Null means that it is absent. */
  readonly watch: (input?: undefined, options?: CallOptions) => AsyncIterable<State | null>;
}

/** The typed client of one session. It has `subscribe` if the type declares events. */
export type SessionClient<D extends SessionType> =
  & Client<D>
  & (D extends { isTable: true } ? "watch" extends keyof D["methods"] ? unknown
    : RecordWatch<Infer<D["session"]["state"], "output">>
    : unknown)
  & ([NonNullable<D["session"]["events"]>] extends [never] ? unknown : {
    readonly subscribe: (
      input?: { readonly after?: number | undefined },
      options?: CallOptions,
    ) => AsyncIterable<SessionEvent<Infer<NonNullable<D["session"]["events"]>, "output">>>;
  });

/** The part of a `defineWorkflow` result that the client needs. */
export interface Workflow {
  /** The schemas of its input, result, signals, replies, status and events. */
  readonly workflow: {
    readonly input: unknown;
    readonly output?: unknown;
    readonly signals?: object;
    readonly replies?: object | undefined;
    readonly status?: unknown;
    readonly events?: unknown;
  };
}

/** The result of a workflow's runs, or undefined if it declares none. */
export type RunResult<D extends Workflow> = [NonNullable<D["workflow"]["output"]>] extends [never]
  ? undefined
  : Infer<D["workflow"]["output"], "output">;

/** What a subscriber of a run gets. After `attempt`, the step's earlier events are obsolete. */
export type RunUpdate<D extends Workflow> =
  | { readonly type: "status"; readonly status: Infer<D["workflow"]["status"], "output"> }
  | {
    readonly type: "event";
    readonly event: Infer<D["workflow"]["events"], "output">;
    readonly step?: string;
  }
  | { readonly type: "attempt"; readonly step: string; readonly attempt: number };

/** The typed client of one run of a workflow. */
export interface RunClient<D extends Workflow> {
  /** Starts the run durably. If the id is taken, nothing changes and `duplicate` is true. */
  start(
    input: Infer<D["workflow"]["input"], "input">,
    options?: CallOptions,
  ): Promise<RunClient<D> & { readonly duplicate: boolean }>;
  /** Sends a signal durably. @throws `not_found`; `conflict` if the run has ended. */
  signal<K extends keyof NonNullable<D["workflow"]["signals"]> & string>(
    name: K,
    value: Infer<NonNullable<D["workflow"]["signals"]>[K], "input">,
    options?: CallOptions,
  ): Promise<void>;
  /**
   * Waits through failovers until the run has finished, by default without a time limit.
   * @throws `run_failed`; `run_stuck`; `cancelled`; `not_found`; `deadline_exceeded`; `aborted`.
   */
  result(options?: Pick<CallOptions, "timeout" | "signal" | "metadata">): Promise<RunResult<D>>;
  /**
   * Sends a signal durably, and waits for the body's reply, by default for 30 s.
   * @throws as `signal`; `signal_refused`, whose `data` is `{ reason }`; `conflict` if the run ends
   * without a reply; `deadline_exceeded`.
   */
  request<
    K extends
      & keyof NonNullable<D["workflow"]["replies"]>
      & keyof NonNullable<D["workflow"]["signals"]>
      & string,
  >(
    name: K,
    value: Infer<NonNullable<D["workflow"]["signals"]>[K], "input">,
    options?: CallOptions,
  ): Promise<Infer<NonNullable<D["workflow"]["replies"]>[K], "output">>;
  /** Returns the status that the body has set, if it has. @throws `not_found`. */
  getStatus(options?: CallOptions): Promise<Infer<D["workflow"]["status"], "output"> | undefined>;
  /**
   * Streams the run's statuses and events until it has finished, through any gateway. It starts
   * after the `sequence` in `after`, or else with the oldest that is kept.
   */
  subscribe(
    options?: CallOptions & { readonly after?: number | undefined },
  ): AsyncIterable<SessionEvent<RunUpdate<D>>>;
}

/** The part of a `defineQueue` result that the client needs. */
export interface Queue {
  /** The schemas of its jobs' input and result. */
  readonly queue: { readonly input: unknown; readonly output?: unknown };
}

/** The options of a job. */
export interface JobOptions {
  /** A job is not added again while one with this id is remembered. Default: a random id. */
  readonly id?: string | undefined;
  /** Groups jobs for the queue's limits per key. */
  readonly key?: string | undefined;
  /** How long it waits before it may start, such as `"10m"` or in ms, or until when. */
  readonly delay?: number | string | Date | undefined;
  /** Default `"normal"`. */
  readonly priority?: "critical" | "high" | "normal" | "low" | undefined;
}

/** The answer to `add`. */
export interface AddedJob {
  /** The job's id. */
  readonly id: string;
  /** True if a job with this id was already added, and nothing has changed. */
  readonly duplicate: boolean;
}

/** The result of a queue's jobs, or undefined if it declares none. */
export type JobResult<D extends Queue> = [NonNullable<D["queue"]["output"]>] extends [never]
  ? undefined
  : Infer<NonNullable<D["queue"]["output"]>, "output">;

/** A job as its watcher sees it. `progress` is the last value that its attempt has reported. */
export type JobUpdate<Result> =
  & { readonly progress?: unknown }
  & (
    | { readonly state: "completed"; readonly result: Result }
    | {
      readonly state: "waiting" | "delayed" | "running" | "failed" | "cancelled";
      readonly result?: undefined;
    }
  );

/** The typed client of a queue. */
export interface QueueClient<D extends Queue> {
  /** Adds a job once, durably. @throws `conflict` if another client's different job has the id. */
  add(
    input: Infer<D["queue"]["input"], "input">,
    options?: JobOptions & Pick<CallOptions, "timeout" | "signal" | "metadata">,
  ): Promise<AddedJob>;
  /**
   * Waits through failovers until a job has finished, by default without a time limit.
   * @throws `job_failed`; `cancelled`; `not_found`; `deadline_exceeded`; `aborted`.
   */
  result(
    id: string,
    options?: Pick<CallOptions, "timeout" | "signal" | "metadata">,
  ): Promise<JobResult<D>>;
  /** Streams a job as it is, and again after each change, until it has finished. @throws `not_found`. */
  watch(id: string, options?: CallOptions): AsyncIterable<JobUpdate<JobResult<D>>>;
}

/** The part of a `defineTopic` result that the client needs. */
export interface Topic {
  /** The name with its placeholders. */
  readonly name: string;
  /** The schema of a value. */
  readonly schema: unknown;
}

/** The names of the placeholders in a topic's name. */
export type TopicParam<Name> = Name extends `${string}{${infer Param}}${infer Rest}`
  ? Param | TopicParam<Rest>
  : never;

/** The typed client of a topic. */
export interface TopicClient<D extends Topic> {
  /**
   * Streams the values that are published from now on. A reconnect is a gap: see `onGap`.
   * @param params only those that the server lists as `wildcards` may be left out.
   */
  subscribe(
    params: Readonly<Partial<Record<TopicParam<D["name"]>, string>>>,
    options?: CallOptions,
  ): AsyncIterable<{
    readonly params: Readonly<Record<TopicParam<D["name"]>, string>>;
    readonly value: Infer<D["schema"], "output">;
  }>;
}

/** One of the errors that a service declares. */
export type DeclaredError<D extends Service> = {
  [K in keyof D["errors"]]: {
    readonly errorName: K;
    readonly data: Infer<D["errors"][K], "output">;
  };
}[keyof D["errors"]];

/** A gateway's problem document (RFC 9457). */
export interface Problem {
  /** The error code. */
  readonly code: string;
  /** The error message. */
  readonly detail: string;
  /** The HTTP status. Absent if there was no response. */
  readonly status?: number;
  /** Tells apart some problems that share a code. */
  readonly reason?: string;
  /** The suggested fix. */
  readonly remedy?: string;
  /** Whether the handler may have run. */
  readonly mayHaveRun?: boolean;
  /** The invalid fields of the input. */
  readonly errors?: readonly { readonly field: string; readonly message: string }[];
  /** The name of an error that the service declares. */
  readonly error?: string;
  /** The data of the declared error. */
  readonly data?: unknown;
  /** How long to wait before the next call, in ms. */
  readonly retryAfterMs?: number;
  /** The gateway's id of the request. */
  readonly requestId?: string | undefined;
}
