/**
 * The contract of an engine: the code of a built-in plugin that keeps its data in shards of its
 * own. It is not public.
 *
 * The plugin declares a type (`PlacedType`), hosts an {@linkcode EngineDefinition} with
 * `Shards.hostEngine`, and reaches it with an `EngineClient` or through the outbox. On each shard's
 * primary, the runtime starts a {@linkcode ShardEngine} and gives it an {@linkcode EngineShard}.
 *
 * An engine's rows are stored like sessions, so replication, repair, encryption and backups need
 * nothing new. An engine may only write keys that the type's placement assigns to its shard.
 */
import type {
  ChangesInput,
  HostSessionOptions,
  ReadinessProbe,
  SessionCallContext,
} from "../../../../core/mod.ts";
import type { PlacedType } from "../../../shared/shards/placement.ts";
import type { RepairSteps } from "../repair/damaged_rows.ts";
import type { CommittedWork } from "./committed_work.ts";
import type { FollowedRow } from "../term/subscriptions.ts";

/** A call whose result is stored with its changes, so that a retry does not run it again. */
export interface CallResult {
  readonly context: SessionCallContext;
  readonly result: unknown;
}

/** A write of a row, or its deletion. */
export interface RowWrite {
  readonly key: string;
  /** Undefined deletes the row. */
  readonly value: Uint8Array | undefined;
  /**
   * New events for the row's subscribers. A row that has any events always needs a list, even an
   * empty one.
   */
  readonly events?: readonly Uint8Array[] | undefined;
  /** True if the row is known not to exist. Only such a row may join a bundle. */
  readonly isNew?: boolean;
}

/**
 * Which of an engine's rows share a stored row. It is part of the stored format. See bundles.ts.
 */
export interface Bundling {
  /**
   * Matches the prefix that the keys of a bundle share. The rest of each key must be digits and
   * letters. For scans to be in order, no stem may be a prefix of another.
   */
  readonly stem: RegExp;
  /** Matches the keys that are created before all others of their bundles, which saves a read. */
  readonly first?: RegExp;
}

/** The rows of a shard on its primary. Reads see uncommitted writes. */
export interface ShardRows {
  /** Aborts when the rows may no longer be read. */
  readonly signal?: AbortSignal;
  get(key: string): Uint8Array | undefined;
  /**
   * Reads the rows with a prefix that follow `after`, in order. Consume them before the next write.
   */
  scan(prefix: string, after: string): Iterable<readonly [key: string, value: Uint8Array]>;
  /** Appends writes that commit together. @throws if the shard refuses them all. */
  write(rows: Iterable<RowWrite>, call?: CallResult): void;
  /**
   * Brings a row into memory in the background, so that `get` need not block the event loop.
   * Returns no promise if there is nothing to read. It never rejects: `get` reports the errors.
   */
  prefetch?(key: string): Promise<unknown> | undefined;
  /** Like `prefetch`, for a `scan` of about `expected` rows after a key. */
  prefetchRange?(after: string, expected: number): Promise<unknown> | undefined;
}

/**
 * How long work waits for a background read, in ms. Two of a worker's heartbeats, each with this
 * wait, must fit into the lease of the shortest `silenceTimeout`.
 */
export const prefetchMs = 400;

/** Joins prefetches. Like each of them, it returns no promise if there is nothing to read. */
export function allPrefetched(
  prefetches: readonly (Promise<unknown> | undefined)[],
): Promise<unknown> | undefined {
  return prefetches.some((it) => it !== undefined) ? Promise.all(prefetches) : undefined;
}

/** A shard, for as long as one engine runs on it. */
export interface EngineShard extends ShardRows {
  readonly number: number;
  /**
   * Aborts when the shard moves or is restored. Its reason is an error that makes callers retry.
   */
  readonly signal: AbortSignal;
  /** True after `mycnet restore --paused`. */
  readonly isPaused: boolean;
  /** Changes with each restore and each accepted loss. */
  readonly history: string;
  /** False if the shard is new, or its previous primary has handed it over. */
  readonly mayFollowCrash: boolean;
  /**
   * Brings rows into memory, and then calls `decide`, whose `get` finds them there. Other calls may
   * run meanwhile, so read and write only in `decide`, which must be synchronous.
   * @param call the call that needs the rows. If a retry of it has stored a result meanwhile, that
   * result is returned and `decide` is not called.
   */
  load<T>(
    keys: Iterable<string>,
    call: SessionCallContext | undefined,
    decide: () => T,
  ): Promise<T>;
  /**
   * Reads many rows for a call, in turn with the host's other queries. Other calls may run first.
   * @param kind see `QueryRequest.kind`.
   * @throws as `QueryScheduler.run`.
   */
  query<T>(kind: string, call: SessionCallContext, read: () => T): Promise<Awaited<T>>;
  /** Work that callers have committed elsewhere, and that has yet to reach this shard. */
  readonly incoming: CommittedWork;
  /** Resolves when all writes so far are committed. */
  committed(): Promise<unknown>;
  /**
   * Registers long work, which postpones planned moves of the shard until it is disposed. If a move
   * is already pending, this first waits briefly for it.
   * @param isRepeatable true if the next primary can run the work again.
   */
  startWork(isRepeatable: boolean): Promise<Disposable>;
  /** Ends the subscriptions of a row, after the events that are committed. */
  endSubscriptions(key: string): void;
  /** Asks to move the shard to a host with a higher `version`. Returns false if there is none. */
  requestNewerHost(): boolean;
}

/** A shard after an accepted loss. It serves no calls until its engine has repaired it. */
export interface DamagedShard extends ShardRows {
  readonly number: number;
  /** The wall-clock time at which the repair started, in whole milliseconds. */
  readonly time: number;
  /** True if the damage has also hidden the keys of rows, so that `lostKeys` lacks some. */
  readonly hasUnnamedLosses: boolean;
  /** Returns the keys that have a prefix, without it. Rows may be written in between. */
  keys(prefix: string): Iterable<string>;
  /** Like `keys`, for the rows that a damaged disk is known to have had. A bundle is one row. */
  lostKeys(prefix: string): Iterable<string>;
  /**
   * Reports a loss to the operator, once for each text. Call it before the write that repairs it.
   */
  report(text: string): void;
}

/** The logic of one shard. */
export interface ShardEngine {
  /**
   * Runs a call from outside a transaction. It is answered once all writes so far are committed.
   */
  call(method: string, input: unknown, context: SessionCallContext): unknown;
  /**
   * Starts to read the rows that a call will need, unless they are in memory. The call waits for
   * that, and later calls to its key wait behind it. The call itself reports any error.
   */
  prefetch?(method: string, input: unknown, key: string): Promise<unknown> | undefined;
  /** True if a restore would overwrite nothing of value. */
  isEmpty(): boolean;
  /** A transaction has committed this key's row. */
  committed(key: string): void;
  /** For a type that gateways can call: see `SessionAdmission`. `call` must honour a `permit`. */
  stateOf?(key: string): Promise<Uint8Array | undefined>;
  /** For a type with `changesMethod`: returns its notices. */
  changes?(input: ChangesInput, context: SessionCallContext): AsyncIterable<unknown>;
  /** For a type with `events`: returns the row that a subscriber of a key follows. */
  followedRow?(key: string): FollowedRow;
}

/** A call that a transaction makes. */
export interface StagedContext<State>
  extends Pick<SessionCallContext, "method" | "caller" | "deadline"> {
  readonly key: string;
  /** The key's row, decoded. A change is stored if the transaction commits. */
  state: State;
}

/** The handler of the calls that transactions make. Each key has one row with a `State`. */
export interface TransactionHandler<State> {
  create(): State;
  call(input: never, context: StagedContext<State>): unknown;
}

/** A feature's code for all shards of a type. */
export interface EngineDefinition<State = unknown> {
  /** Called when this node becomes a shard's primary, and after each restore. */
  start(shard: EngineShard): ShardEngine;
  /** Rows with events, and those of transactions, must have no stem. */
  readonly bundling?: Bundling;
  /** Makes the rows consistent after an accepted loss. The engine starts when that is done. */
  readonly repair?: (shard: DamagedShard) => RepairSteps;
  /** Returns the version of this host's code. Default: that of the type, plus 1. */
  readonly version?: () => number;
  /**
   * The methods that add work, which are refused for lack of memory or disk space. Default: none.
   */
  readonly newWork?: readonly string[];
  /** Without it, transactions cannot call the type. */
  readonly transactions?: TransactionHandler<State>;
}

/** Hosts a type with an engine until disposed. @throws as `Sessions.host`. */
export type HostEngine = <State>(
  type: PlacedType,
  engine: EngineDefinition<State>,
  options?: HostSessionOptions,
) => AsyncDisposable & ReadinessProbe;

/** True for the requests with which engines list or count their rows. See `EngineShard.query`. */
export function isQuery(method: string, input: unknown): boolean {
  return method === "list" || (method === "bulk" && Object(input).action === "count");
}
