/** The responses of the admin routes about indexes, which the command line and dashboard share. */
import type { SessionPage } from "../backup/json.ts";

/** A session that a report names. */
export interface IndexFault {
  readonly key: string;
  readonly reason: string;
  /** True if the fault is in the data: another session has the same unique value. */
  readonly isDuplicate?: true | undefined;
}

/** One index of a session type. */
export interface IndexView {
  readonly name: string;
  readonly on: readonly string[];
  readonly orderBy?: string | undefined;
  readonly unique: boolean;
  /** A `blocked` index answers again once its `problems` are corrected, or after its `remedy`. */
  readonly state: "building" | "ready" | "blocked" | "dropping";
  /** Why it is not ready. */
  readonly reason?: string | undefined;
  /** What unblocks it. */
  readonly remedy?: string | undefined;
  /** False if no running host declares it, so that it can be dropped. */
  readonly isDeclared: boolean;
  /** The number of the type's shards, and of those on which it is ready. */
  readonly shards: number;
  readonly readyShards: number;
  /** The number of sessions that its latest build has read. */
  readonly sessionsRead: number;
  /** Some of the sessions that cannot be indexed or migrated. */
  readonly problems: readonly IndexFault[];
  /** For some of the unique values that several sessions have: the keys of those sessions. */
  readonly duplicates: readonly (readonly string[])[];
}

/** The response of `GET /api/v1/sessions/:type/indexes`. */
export interface IndexesView {
  readonly type: string;
  readonly indexes: readonly IndexView[];
}

/** The response of `GET /api/v1/sessions/:type/indexes/:index/sessions`. */
export type IndexPageView = SessionPage;

/** The response of `GET /api/v1/sessions/:type/indexes/:index/check`: one step of a check. */
export interface IndexCheckView {
  /** The numbers of sessions and of entries that this step has compared. */
  readonly sessions: number;
  readonly entries: number;
  readonly faults: readonly IndexFault[];
  /** The `after` of the next step. Absent at the end. */
  readonly next?: string | undefined;
}
