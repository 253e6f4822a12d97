/**
 * Recognizes work that was never sent, because its destination could not be reached.
 *
 * The code of an error cannot tell: a remote handler may fail with `unreachable` too, after it has
 * had its effect.
 */
import { codeOf, errorCodes, MycnetError, partsOf, textOf } from "../../../core/mod.ts";

const dialCodes = ["unreachable", "timeout", "unknown_peer", "refused"] as const;
const maxCauses = 10;

/** Returns the error for work whose dial has failed. Other errors are returned as they are. */
export function asUnsent<E>(error: E): E | MycnetError {
  const code = dialCodes.find((it) => it === codeOf(error));
  if (code === undefined) return error;
  const { remedy, details, cause } = partsOf(error, "remedy", "details", "cause");
  const options = { remedy: typeof remedy === "string" ? remedy : undefined, details, cause };
  return Object.assign(new MycnetError(code, textOf(error), options), { mayHaveRun: false });
}

/** True if a handler has failed because its own request, call, message or transfer was not sent. */
export function wasNeverSent(error: unknown): boolean {
  const parts = partsOf(firstCoded(error), "name", "code", "mayHaveRun", "method", "attempts");
  if (parts.mayHaveRun !== false) return false;
  if (parts.name !== "CallError") return dialCodes.some((it) => it === parts.code);
  // A service whose last server has stopped is unknown.
  return parts.code === "not_found" && parts.method !== undefined && parts.attempts === 0;
}

/** Unwraps the errors in which a handler has wrapped one of the runtime's. */
function firstCoded(error: unknown): unknown {
  let cause = error;
  for (let depth = 0; depth < maxCauses && cause !== undefined; depth++) {
    if (Object.hasOwn(errorCodes, codeOf(cause) ?? "")) return cause;
    cause = partsOf(cause, "cause").cause;
  }
  return undefined;
}
