/** The error with which a response's body breaks its connection on purpose. */
import { codeOf, type ErrorCode, MycnetError, partsOf, textOf } from "../../../core/mod.ts";

const intended = Object.freeze({ breaksResponse: true });

/**
 * Returns it for a failure that needs no further report. Deno passes it to the server's `onError`,
 * which prints it by default, so it has no stack.
 */
export function brokenResponse(failure: unknown): MycnetError {
  const code = (codeOf(failure) ?? "internal") as ErrorCode;
  const message = `the response was broken off: ${textOf(failure)}`;
  const error = new MycnetError(code, message, { details: intended });
  error.stack = `${error.name}: ${message}`;
  return error;
}

/** Returns true for an error of {@linkcode brokenResponse}. */
export function isBrokenResponse(error: unknown): boolean {
  const { details } = partsOf(error, "details");
  return partsOf(details, "breaksResponse").breaksResponse === true;
}
