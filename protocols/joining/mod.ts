/**
 * Joining a cluster with a token: the token format, the messages and the admission rules.
 * @module
 */
import { FailedAttemptLimiter } from "./admission.ts";

export * from "./admission.ts";
export * from "./messages.ts";
export * from "./token.ts";

/**
 * Rate-limits wrong secrets by address.
 * @deprecated Use {@linkcode FailedAttemptLimiter}.
 */
export const Guesses: typeof FailedAttemptLimiter = FailedAttemptLimiter;
/**
 * Rate-limits wrong secrets by address.
 * @deprecated Use {@linkcode FailedAttemptLimiter}.
 */
export type Guesses = FailedAttemptLimiter;
