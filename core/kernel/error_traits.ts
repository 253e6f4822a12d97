/** What each error code says about a retry. Retry loops ask this table instead of listing codes. */
import { codeOf, type ErrorCode } from "./errors.ts";

/** A property that several error codes share. */
export type ErrorTrait =
  /** An outage or overload. The same request may succeed later. */
  | "transient"
  /** The other side has not answered at all. */
  | "silent"
  /** One node has failed, so another may succeed at once. */
  | "nodeFailure"
  /** A caller or a stopping node has ended the work. */
  | "interrupted"
  /** The request itself is refused, wherever and whenever it is sent. */
  | "badRequest"
  /** It lasts until an operator acts. */
  | "needsOperator";

const traits: Readonly<Partial<Record<ErrorCode, readonly ErrorTrait[]>>> = {
  unavailable: ["transient", "nodeFailure"],
  overloaded: ["transient", "nodeFailure"],
  link_lost: ["transient", "nodeFailure"],
  timeout: ["transient", "silent"],
  deadline_exceeded: ["transient", "silent"],
  unreachable: ["transient", "silent"],
  undelivered: ["transient", "silent"],
  node_unreachable: ["transient"],
  no_quorum: ["transient"],
  aborted: ["interrupted"],
  cancelled: ["interrupted"],
  closed: ["interrupted"],
  invalid_argument: ["badRequest"],
  too_large: ["badRequest"],
  already_exists: ["badRequest"],
  unique_violation: ["badRequest"],
  permission_denied: ["needsOperator"],
  config_invalid: ["needsOperator"],
  format_too_new: ["needsOperator"],
  not_finalized: ["needsOperator"],
  unsupervised: ["needsOperator"],
  restart_running: ["needsOperator"],
  state_lost: ["needsOperator"],
  memory_lost: ["needsOperator"],
};

/**
 * True if a thrown value has any of these traits or codes.
 * @example `hasTrait(error, "transient", "not_found")`, while waiting for something to be created.
 */
export function hasTrait(error: unknown, ...wanted: readonly (ErrorTrait | ErrorCode)[]): boolean {
  const code = codeOf(error) as ErrorCode;
  if (wanted.includes(code)) return true;
  return Object.hasOwn(traits, code) && traits[code]!.some((it) => wanted.includes(it));
}
