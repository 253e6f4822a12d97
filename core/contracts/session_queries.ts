/** What all requests for a session type's data share. */

/** The timeout and cancellation of a listing or count. */
export interface SessionQueryOptions {
  /** How long to wait for each answer of a shard: `"10s"`, or milliseconds. Default 30 s. */
  readonly timeout?: number | string | undefined;
  /** Cancels the wait. */
  readonly signal?: AbortSignal | undefined;
}
