/** Changes of many sessions at once, which run no handler. */
import type { IndexConditions, SessionIndexes } from "./session_indexes.ts";
import type { SessionQueryOptions } from "./session_queries.ts";

/** Selects sessions by the start of their keys, by an index, or by both. The prefix `""` selects all. */
export type SessionSelection<State = unknown, Indexes extends SessionIndexes = SessionIndexes> =
  | { readonly prefix: string; readonly index?: undefined; readonly where?: undefined }
  | {
    [Name in keyof Indexes & string]: {
      readonly prefix?: string | undefined;
      readonly index: Name;
      readonly where: IndexConditions<State, Indexes[Name]>;
    };
  }[keyof Indexes & string];

/** The result of a bulk operation. */
export interface SessionBulkReport {
  /** The operation's id, which `undo` takes. */
  readonly id: string;
  /** The number of sessions that were created, updated or deleted. */
  readonly changed: number;
  /** The number of sessions that needed no change. */
  readonly unchanged: number;
  /** The number of sessions whose change was refused. */
  readonly failed: number;
  /** The first 1,000 of those, with the reasons. */
  readonly failures: readonly { readonly key: string; readonly reason: string }[];
  /**
   * The imported fields that the schema does not know, each with its number of sessions. They are
   * kept, but may be misspelled. It has at most 100 names, and is absent if there are none.
   */
  readonly unknownFields?: Readonly<Record<string, number>>;
}

/** The options of all bulk operations. */
export interface SessionBulkOptions extends SessionQueryOptions {
  /** Checks the schema and counts, but changes nothing. */
  readonly dryRun?: boolean | undefined;
  /** Called with the totals so far, after each batch. */
  readonly onProgress?: ((report: SessionBulkReport) => void) | undefined;
}

/**
 * The bulk operations of a type. They need a full node, or a script with an operator's rights.
 *
 * A session that is refused stops no other. Unless it is a dry run, the operation then ends with
 * `conflict`. The `details` of any error after its start are its {@linkcode SessionBulkReport}.
 */
export interface SessionBulk<State = unknown, Indexes extends SessionIndexes = SessionIndexes> {
  /**
   * Changes each selected session once. If a call has changed one meanwhile, `update` runs again.
   * @param update modifies `state` in place, or assigns `session.state`.
   */
  updateMany(
    selection: SessionSelection<State, Indexes>,
    update: (state: State, session: { readonly key: string; state: State }) => unknown,
    options?: SessionBulkOptions,
  ): Promise<SessionBulkReport>;
  /** Deletes the selected sessions with their timers and events. */
  deleteMany(
    selection: SessionSelection<State, Indexes>,
    options?: SessionBulkOptions & { readonly eraseHistory?: boolean | undefined },
  ): Promise<SessionBulkReport>;
  /** Creates sessions. One that exists with another state is refused, unless `overwrite` is set. */
  importMany(
    sessions:
      | Iterable<{ readonly key: string; readonly state: State }>
      | AsyncIterable<{ readonly key: string; readonly state: State }>,
    options?: SessionBulkOptions & { readonly overwrite?: boolean | undefined },
  ): Promise<SessionBulkReport>;
}
