/**
 * Sessions: keyed state with one owner at a time, also known as virtual actors.
 *
 * A session type is a service whose calls carry a key and go to that key's owner. Its state is
 * replicated by the replication log.
 */
import type { SchemaInput, SchemaOutput } from "../kernel/schema.ts";
import type { JobInput, JobOptions, QueueDefinition } from "./queues.ts";
import type { SessionBulk } from "./session_bulk.ts";
import type { SessionHistory } from "./session_history.ts";
import type { SessionQueryOptions } from "./session_queries.ts";
import type { RunSender, WorkflowDefinition } from "./workflow_definitions.ts";
import type { LogDefinition } from "./replication_log.ts";
import type {
  AnySchema,
  CallContext,
  CallOptions,
  ErrorSchemas,
  ServeOptions,
  ServiceDefinition,
  ServiceParts,
  UnaryMethod,
} from "./services.ts";
import type { IndexConditions, SessionIndexes } from "./session_indexes.ts";

/** The limits of sessions. */
export const sessionLimits = {
  /** The maximum length of a key, in bytes of UTF-8. */
  keyBytes: 256,
  /** The maximum size of a session's encoded state, in bytes. */
  stateBytes: 1024 * 1024,
  /** The maximum number of calls that wait for one key. */
  queuedCalls: 1024,
  /** The maximum number of timers of one session. */
  timers: 64,
  /** The number of recent events that a session keeps for subscribers that resume. */
  retainedEvents: 256,
  /** The maximum total size of the events that a session keeps, in bytes. */
  retainedEventBytes: 1024 * 1024,
  /** The maximum size of an encoded event, in bytes. */
  eventBytes: 64 * 1024,
  /** The maximum size of a timer's name and encoded input, in bytes. */
  timerBytes: 4096,
  /** The maximum size of the encoded result of a call that changes its session, in bytes. */
  resultBytes: 1024 * 1024,
} as const;

/** The methods of a session type. Each takes one input and returns one result. */
export type SessionMethods = Readonly<
  Record<
    string,
    Pick<UnaryMethod, "input" | "output" | "timeout"> & {
      /** The method reads the last committed state, and does not wait for the key's other calls. */
      readonly readOnly?: boolean;
      /**
       * Lets a `readOnly` method run on any in-sync copy of its session, such as the caller's own.
       * It still sees every change that was answered before the call.
       */
      readonly anyCopy?: boolean;
      /**
       * Whether the handler changes anything outside its session, such as by sending an email.
       * With `false`, it does not wait until the key's earlier changes are committed, so calls to
       * one key are pipelined. Default: true for an `async` handler, false for a synchronous one.
       */
      readonly outsideEffects?: boolean;
    }
  >
>;

/** The second argument of `defineSession`. */
export interface SessionParts<
  S extends AnySchema,
  M extends SessionMethods,
  E extends ErrorSchemas,
  V extends AnySchema | undefined,
  I extends SessionIndexes = SessionIndexes,
> extends ServiceParts<M, E>, Omit<LogDefinition, "name" | "version" | "keepsEpochs"> {
  /** The schema of the state. */
  readonly state: S;
  /** The version of the state's layout. Raise it together with a `migrate` handler. Default 1. */
  readonly stateVersion?: number;
  /** The schema of the events that handlers publish. With it, clients have `subscribe`. */
  readonly events?: V;
  /** Deletes a session that has had no call for this long: `"30d"` or milliseconds. */
  readonly expireAfter?: number | string;
  /** When `expireAfter` starts to count. `"creation"` gives a fixed life. Default `"lastCall"`. */
  readonly expireFrom?: "lastCall" | "lastChange" | "creation";
  /** Keeps each change for this long, for `history`, `undo` and `node.follow`: `"7d"` or milliseconds. */
  readonly history?: number | string;
  /** The indexes that find sessions by the values in their state. */
  readonly indexes?: I;
}

/** The contract shared by a session type's clients and hosts. Created by `defineSession`. */
export interface SessionDefinition<
  S extends AnySchema = AnySchema,
  M extends SessionMethods = SessionMethods,
  E extends ErrorSchemas = ErrorSchemas,
  V extends AnySchema | undefined = AnySchema | undefined,
  I extends SessionIndexes = SessionIndexes,
> extends ServiceDefinition<M, E> {
  /** Marks the definition as a session type, and holds the settings that a service lacks. */
  readonly session: Omit<SessionParts<S, M, E, V, I>, keyof ServiceParts<M, E>>;
}

/** An event that a session published. */
export interface SessionEvent<T> {
  /** The event's number within its session. Pass it as `after` to resume a subscription. */
  readonly sequence: number;
  /** The published value. */
  readonly value: T;
}

/** The input of `subscribe`. */
export interface SubscribeInput {
  /** Starts after this event; 0 starts with the oldest one that is kept. Default: new events. */
  readonly after?: number | undefined;
}

/** Options of a call to a session. */
export type SessionCallOptions = Pick<
  CallOptions,
  "timeout" | "signal" | "priority" | "metadata" | "idempotencyKey"
>;

/** The client function for a session method. */
export type SessionMethod<In, Result> = undefined extends In
  ? (input?: In, options?: SessionCallOptions) => Result
  : (input: In, options?: SessionCallOptions) => Result;

/** The client of one session: a plain object with one function per method. */
export type SessionClient<D> = D extends SessionDefinition<infer _S, infer M, infer _E, infer V> ?
    & {
      readonly [K in keyof M]: SessionMethod<
        SchemaInput<M[K]["input"]>,
        Promise<SchemaOutput<M[K]["output"]>>
      >;
    }
    & (V extends AnySchema ? {
        readonly subscribe: SessionMethod<
          SubscribeInput | undefined,
          AsyncIterableIterator<SessionEvent<SchemaOutput<V>>>
        >;
      }
      : unknown)
  : never;

/** A durable timer, which calls a method of its session once. */
export type SessionTimer<M extends SessionMethods> = {
  [K in keyof M]: {
    /** The method to call. */
    readonly method: K;
    /** The method's input. */
    readonly input?: SchemaInput<M[K]["input"]>;
    /** When to call it: a delay (`"5m"` or milliseconds), or a date. */
    readonly after: number | string | Date;
    /**
     * Stops the timer after this many failed runs in a row. Default: it is retried indefinitely.
     */
    readonly attempts?: number | undefined;
  };
}[keyof M];

/** A durable timer that repeats until it is cleared. */
export type RepeatingSessionTimer<M extends SessionMethods> = {
  [K in keyof M]: Omit<SessionTimer<Pick<M, K>>, "after"> & {
    /** The period: `"1h"` or milliseconds. */
    readonly every: number | string;
    /** When to call it first. Default: after one period. */
    readonly after?: number | string | Date | undefined;
  };
}[keyof M];

/** The context of a session's handler. All its changes take effect together, or not at all. */
export interface SessionContext<State, M extends SessionMethods, Event>
  extends CallContext, SessionJobs, SessionRuns {
  /** The session's key. */
  readonly key: string;
  /** The session's state. Modify it in place, or assign a new value. */
  state: State;
  /** True if the session was stored before this call. Otherwise `state` is the result of `create`. */
  readonly exists: boolean;
  /** Publishes an event to the session's subscribers. */
  publish(event: Event): void;
  /** Sets a durable timer, replacing one of the same name. */
  setTimer(name: string, timer: SessionTimer<M> | RepeatingSessionTimer<M>): void;
  /** Cancels a timer, if it exists. */
  clearTimer(name: string): void;
  /** Deletes the session with its timers and events when the handler returns. */
  delete(options?: DeleteSessionOptions): void;
}

/** Options of {@linkcode SessionContext.delete}. */
export interface DeleteSessionOptions {
  /** Also erases the session's history, so that the deletion cannot be undone. */
  readonly eraseHistory?: boolean | undefined;
}

/** The part of a handler's context that starts and signals runs of workflows. */
export interface SessionRuns {
  /** Returns a run that is started or signalled if this handler's changes are committed. */
  workflow<D extends WorkflowDefinition>(definition: D, id: string): RunSender<D, void>;
}

/** The part of a handler's context that adds jobs. */
export interface SessionJobs {
  /** Returns a queue whose jobs are added if this handler's changes are committed. */
  queue<D extends QueueDefinition>(
    definition: D,
  ): { add(input: JobInput<D>, options?: JobOptions): { readonly id: string } };
}

/**
 * The implementation of a session type: `create`, and one handler per method.
 * `Extra` has the members that a wrapper of yours adds to the context.
 */
export type SessionHandlers<D, Extra = unknown> = D extends
  SessionDefinition<infer S, infer M, infer _E, infer V> ?
    & {
      /** Returns the state of a new session. */
      readonly create: (key: string) => SchemaInput<S> | Promise<SchemaInput<S>>;
      /** Converts state that was stored under an earlier `stateVersion`. */
      readonly migrate?: (state: unknown, version: number) => SchemaInput<S>;
    }
    & {
      readonly [K in keyof M]: (
        input: SchemaOutput<M[K]["input"]>,
        context:
          & SessionContext<SchemaOutput<S>, M, V extends AnySchema ? SchemaInput<V> : never>
          & Extra,
      ) => SchemaInput<M[K]["output"]> | Promise<SchemaInput<M[K]["output"]>>;
    }
  : never;

/** Options of {@linkcode Sessions.host}. */
export type HostSessionOptions = Pick<ServeOptions, "allow" | "rate" | "authorize"> & {
  /** How many of the type's timers run at once on this node. Default: 128 for each shard. */
  readonly maxConcurrentTimers?: number | undefined;
};

export type { SessionQueryOptions };

/** Options of {@linkcode SessionCollection.list}. */
export interface SessionListOptions extends SessionQueryOptions {
  /** Only keys that start with this string. */
  readonly prefix?: string | undefined;
  /** Only keys that sort after this one, such as the last key of an earlier listing. */
  readonly after?: string | undefined;
  /** False leaves the states out. Default true. */
  readonly states?: boolean | undefined;
}

/** A session in a listing. */
export interface SessionEntry<State> {
  /** The session's key. */
  readonly key: string;
  /** Its committed state. */
  readonly state: State;
  /** The size of its encoded state. */
  readonly bytes: number;
  /** Its last change. Undefined if that was stored at cluster format 3, which had no such time. */
  readonly changedAt: Date | undefined;
  /** The number of its timers. */
  readonly timers: number;
}

/** All sessions of one type. Reading them needs the permission `read: ["sessions"]`. */
export interface SessionCollection<State = unknown> {
  /** Streams the sessions in key order. Each key that exists throughout appears exactly once. */
  list(
    options?: SessionListOptions & { readonly states?: true | undefined },
  ): AsyncIterableIterator<SessionEntry<State>>;
  /** Streams the sessions in key order, with their states unless `states` is false. */
  list(options: SessionListOptions): AsyncIterableIterator<SessionEntry<State | undefined>>;
  /** Counts the sessions. */
  count(options?: SessionQueryOptions): Promise<number>;
  /** Returns the stored size of one copy of all sessions, with their events and timers. */
  bytes(options?: SessionQueryOptions): Promise<number>;
}

/** Options of {@linkcode IndexQuery.watch}. */
export interface IndexWatchOptions extends SessionQueryOptions {
  /** The direction of the index's order. Default `"asc"`. */
  readonly order?: "asc" | "desc" | undefined;
  /** The most sessions in the page, up to 1,000. Default 100. */
  readonly limit?: number | undefined;
}

/** Options of {@linkcode IndexQuery.page}. */
export interface IndexPageOptions extends IndexWatchOptions {
  /** The `next` of the previous page. Absent or empty for the first page. */
  readonly after?: string | undefined;
  /** The number of sessions to skip, from the start or from `after`. Default 0. */
  readonly offset?: number | undefined;
  /** True adds the query's `total` to the page. */
  readonly count?: boolean | undefined;
}

/** The option of a query that returns only some fields of each state. */
export interface IndexFields<Field> {
  /** The top-level fields to return. */
  readonly fields: readonly Field[];
}

/** Some consecutive results of a query. */
export interface IndexPage<State> {
  /** The sessions, in the order that was asked for. */
  readonly items: SessionEntry<State>[];
  /** The cursor to pass as `after` for the next page. Undefined on the last page. */
  readonly next: string | undefined;
  /** With `count: true`: the number of sessions on all pages together. */
  readonly total?: number;
}

/** The sessions that match some conditions. A read sees all changes that were answered before it. */
export interface IndexQuery<State = unknown> extends AsyncIterable<SessionEntry<State>> {
  /** Returns a page with some fields of the states, and the total. */
  page<Field extends keyof State>(
    options: IndexPageOptions & IndexFields<Field> & { readonly count: true },
  ): Promise<Required<IndexPage<Pick<State, Field>>>>;
  /** Returns a page with some fields of the states. */
  page<Field extends keyof State>(
    options: IndexPageOptions & IndexFields<Field>,
  ): Promise<IndexPage<Pick<State, Field>>>;
  /** Returns a page of the sessions, and the total. */
  page(options: IndexPageOptions & { readonly count: true }): Promise<Required<IndexPage<State>>>;
  /** Returns a page of the sessions. */
  page(options?: IndexPageOptions): Promise<IndexPage<State>>;
  /** Returns some fields of the first session, if there is one. */
  first<Field extends keyof State>(
    options: Omit<IndexWatchOptions, "limit"> & IndexFields<Field>,
  ): Promise<SessionEntry<Pick<State, Field>> | undefined>;
  /** Returns the first session, if there is one. Use it to look up a unique value. */
  first(options?: Omit<IndexWatchOptions, "limit">): Promise<SessionEntry<State> | undefined>;
  /** Streams some fields of all the sessions. */
  list<Field extends keyof State>(
    options: Omit<IndexWatchOptions, "limit"> & IndexFields<Field>,
  ): AsyncIterableIterator<SessionEntry<Pick<State, Field>>>;
  /** Streams all the sessions, as iterating the query does. `timeout` applies to each page. */
  list(options?: Omit<IndexWatchOptions, "limit">): AsyncIterableIterator<SessionEntry<State>>;
  /** Counts the sessions. */
  count(options?: SessionQueryOptions): Promise<number>;
  /** Yields some fields of the first page now, and again whenever they change. */
  watch<Field extends keyof State>(
    options: IndexWatchOptions & IndexFields<Field>,
  ): AsyncIterableIterator<SessionEntry<Pick<State, Field>>[]>;
  /** Yields the first page now, and again whenever it changes. A slow reader gets the latest one. */
  watch(options?: IndexWatchOptions): AsyncIterableIterator<SessionEntry<State>[]>;
}

/** All sessions of one type, with its indexes. */
export interface IndexedSessions<State = unknown, Indexes extends SessionIndexes = SessionIndexes>
  extends SessionCollection<State> {
  /**
   * Returns a query of one of the type's indexes.
   * @throws `invalid_argument` for an unknown index, or conditions that do not fit it.
   */
  index<Name extends keyof Indexes & string>(
    name: Name,
    conditions: IndexConditions<State, Indexes[Name]>,
  ): IndexQuery<State>;
}

/** The sessions whose keys start with one name and a slash. Their queries ask only one shard. */
export type SessionPartition<State = unknown, Indexes extends SessionIndexes = SessionIndexes> =
  Pick<IndexedSessions<State, Indexes>, "list" | "count" | "index">;

/** All sessions of one type, with its indexes, partitions, history and bulk operations. */
export interface PartitionedSessions<
  State = unknown,
  Indexes extends SessionIndexes = SessionIndexes,
> extends IndexedSessions<State, Indexes>, SessionHistory<State>, SessionBulk<State, Indexes> {
  /**
   * Returns the sessions whose keys start with `name` and a slash.
   * @throws `invalid_argument` unless the type has `partitioned: true`, or if `name` has a slash.
   */
  partition(name: string): SessionPartition<State, Indexes>;
}

/** The result of `node.sessions` for a definition. */
export type SessionsOf<D extends SessionDefinition> = PartitionedSessions<
  SchemaOutput<D["session"]["state"]>,
  NonNullable<D["session"]["indexes"]>
>;
