/** The check of new session definitions against the states of a backup. */
import type { SessionDefinition } from "./sessions.ts";

/** A session type, with the arguments of `node.host`. Of the handlers, only `migrate` is used. */
export type SessionCode = readonly [
  definition: SessionDefinition,
  handlers?: {
    /** Converts state that was stored under an earlier `stateVersion`. */
    readonly migrate?: (state: unknown, version: number) => unknown;
    /** It is not called. */
    readonly create?: unknown;
  },
];

/** Stored data that new code would not simply take over. */
export interface SessionFinding {
  /** The session type's name. */
  readonly type: string;
  /** The key of the session, or of the first one if there are several. */
  readonly key: string;
  /** The version in which that session is stored. */
  readonly stateVersion: number;
  /** There is one finding for each session that fails, each lost field and each repeated value. */
  readonly outcome: "fails" | "losesField" | "notUnique";
  /** The number of sessions that it concerns. */
  readonly sessions: number;
  /** With `losesField`: its path in the stored state, such as `items.*.price`. */
  readonly field?: string;
  /** With `notUnique`: the name of the index. */
  readonly index?: string;
  /** What would go wrong. */
  readonly reason: string;
}
