/**
 * The check that a session's new state must pass before it is stored, such as that of unique
 * values.
 */
import type { DecodedStates } from "../handlers/session_type.ts";
import type { VersionedState } from "../requests/states.ts";

/** A change of one session. */
export interface StateChange {
  readonly key: string;
  readonly before: VersionedState | undefined;
  readonly after: VersionedState;
  readonly decoded?: DecodedStates | undefined;
  readonly transaction?: string | undefined;
  /** The call that makes it. */
  readonly call: { deadline(): number; readonly signal?: AbortSignal };
}

/** The checks of one shard, on its primary. */
export interface Admission {
  /** False if there is nothing to check. */
  readonly isNeeded: boolean;
  /**
   * Checks a change. If it takes unique values, it returns a promise of their claims. Append or
   * stage the change as soon as that resolves, and then dispose of them.
   */
  admit(change: StateChange): Promise<Disposable> | undefined;
  /**
   * Like `admit`, for a state that `migrate` has made. Its unique values were claimed when the
   * indexes converted it, so only a session for which that has failed needs the check.
   */
  admitMigrated?(change: StateChange): Promise<Disposable> | undefined;
}

/** Checks nothing. */
export const admitAll: Admission = { isNeeded: false, admit: () => undefined };
