/** Runs a stream's authenticator again, so that the stream ends when its user signs out. */
import {
  codeOf,
  errorFields,
  type Host,
  inCleanContext,
  MycnetError,
  partsOf,
  type RateLimitedLogger,
} from "../../../../core/mod.ts";
import { isRefusalCode, Recheck } from "../../../shared/calls/recheck.ts";
import type { InFlightCall, OpenCall } from "./in_flight.ts";

/** An authenticator may throw for an expired token, and only a new request can bring a fresh one. */
const maxFailures = 5;

const mustReopen = Object.freeze({ mustReopen: true });

/** Returns the retryable error that ends a stream on which only a new request can decide. */
export function reopenError(message: string, remedy = "Open the stream again."): MycnetError {
  return new MycnetError("closed", message, { remedy, details: mustReopen });
}

/** A stream's authenticator. */
export interface Reauthentication {
  /** Resolves if it still recognizes the client. */
  check(open: OpenCall): Promise<void>;
  /** The time within which the stream must end, in ms. */
  readonly limitMs: number;
}

function isRefusal(error: unknown): boolean {
  return isRefusalCode(codeOf(error)) || partsOf(error, "details").details === mustReopen;
}

/** Ends a call when its authenticator refuses it, and holds its items back for a few failures. */
export function keepAuthenticated(
  host: Host,
  log: RateLimitedLogger,
  call: InFlightCall,
  { check, limitMs }: Reauthentication,
): void {
  let failures = 0;
  const passed = (): void => void (failures = 0);
  const failed = (error: unknown): never => {
    if (isRefusal(error)) throw error;
    log.say("error", "A stream is paused, because its authenticator failed.", errorFields(error));
    failures++;
    throw failures < maxFailures ? error : reopenError("the client could not be authenticated");
  };
  // The checks belong to no request's trace.
  call.recheck = inCleanContext(() =>
    new Recheck(host, limitMs, {
      check: () => check(call).then(passed, failed),
      isRefusal,
      refuse: (error) => call.refuse(error),
    })
  );
}
