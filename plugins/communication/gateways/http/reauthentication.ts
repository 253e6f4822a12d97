/** Runs a stream's authenticator again, so that the stream ends when its user signs out. */
import {
  codeOf,
  errorFields,
  type Host,
  inCleanContext,
  partsOf,
  type RateLimitedLogger,
} from "../../../../core/mod.ts";
import { isRefusalCode, Recheck } from "../../../shared/calls/recheck.ts";
import type { InFlightCall } from "./in_flight.ts";

/** The `details` of the error that ends a stream whose client has other permissions by now. */
export const permissionsChanged = Object.freeze({ permissionsChanged: true });

/** A stream's authenticator. */
export interface Reauthentication {
  /** Resolves if it still recognizes the client. */
  check(): Promise<void>;
  /** The time within which the stream must end, in ms. */
  readonly limitMs: number;
}

function isRefusal(error: unknown): boolean {
  return isRefusalCode(codeOf(error)) || partsOf(error, "details").details === permissionsChanged;
}

/** Ends a call when its authenticator refuses it, and holds its items back while that fails. */
export function keepAuthenticated(
  host: Host,
  log: RateLimitedLogger,
  call: InFlightCall,
  { check, limitMs }: Reauthentication,
): void {
  const failed = (error: unknown): never => {
    const line = "A stream is paused, because its authenticator failed.";
    if (!isRefusal(error)) log.say("error", line, errorFields(error));
    throw error;
  };
  // The checks belong to no request's trace.
  call.recheck = inCleanContext(() =>
    new Recheck(host, limitMs, {
      check: () => check().catch(failed),
      isRefusal,
      refuse: (error) => call.refuse(error),
    })
  );
}
