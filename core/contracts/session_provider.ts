/** The capability that hosts and calls sessions and tables. */
import { type Capability, capability } from "../kernel/plugin.ts";
import type { SchemaOutput } from "../kernel/schema.ts";
import type { ReshardOptions, ReshardReport } from "./resharding.ts";
import type { ReadinessProbe } from "./services.ts";
import type { SessionBulk } from "./session_bulk.ts";
import type { ChangeHandler, FollowOptions, SessionHistory } from "./session_history.ts";
import type {
  HostSessionOptions,
  IndexQuery,
  SessionClient,
  SessionCollection,
  SessionDefinition,
  SessionHandlers,
  SessionsOf,
} from "./sessions.ts";
import type { AnyTable, TableHandlers, TableOf } from "./tables.ts";

/** Hosts and calls sessions. */
export interface Sessions {
  /**
   * Hosts shards of a session type until disposed. Disposal moves them to other hosts.
   * @throws `duplicate_handler` if this node already serves that name; `invalid_argument` if a
   * handler is missing.
   */
  host<D extends SessionDefinition>(
    definition: D,
    handlers: NoInfer<SessionHandlers<D> | TableHandlers<D>>,
    options?: HostSessionOptions,
  ): AsyncDisposable & ReadinessProbe;
  /** Hosts a table that has no methods of its own. */
  host(definition: AnyTable): AsyncDisposable & ReadinessProbe;
  /** See `Node.table`. */
  table<D extends AnyTable>(definition: D): TableOf<D>;
  /** Returns all sessions of a type. See `Node.sessions`. */
  all<D extends SessionDefinition>(definition: D): SessionsOf<D>;
  /** Returns the client of one session. @throws `invalid_argument` for an invalid key. */
  session<D extends SessionDefinition>(definition: D, key: string): SessionClient<D>;
  /** Returns all sessions of a type, or lists and counts those of one partition. */
  collection(definition: SessionDefinition, partition?: string): SessionCollection;
  /** See `IndexedSessions.index`. */
  query(
    definition: SessionDefinition,
    index: string,
    conditions: object,
    partition?: string,
  ): IndexQuery;
  /** Returns the bulk operations of a type. */
  bulkOf(definition: SessionDefinition): Promise<SessionBulk>;
  /** Returns the history of a type. */
  historyOf(definition: SessionDefinition): Promise<SessionHistory>;
  /** Runs a consumer of a type's change feed until disposed. See `Node.follow`. */
  follow<D extends SessionDefinition>(
    definition: D,
    name: string,
    handler: ChangeHandler<SchemaOutput<D["session"]["state"]>>,
    options?: FollowOptions,
  ): AsyncDisposable;
  /**
   * Changes the number of a type's shards, or its partitioning. Its calls wait while it is copied.
   * After an error, the old shards serve again.
   * @throws `conflict` during a backup or a restore, or for a history; `too_large` without room;
   * `cancelled`; `permission_denied` unless this is a full node.
   */
  reshard(type: string, options: ReshardOptions): Promise<ReshardReport>;
}

/** The capability token of {@linkcode Sessions}. */
export const sessions: Capability<Sessions> = capability("mycnet.sessions");
