/** Failures that the Kubernetes API server reports with a `Status` object. */
import { shorten } from "@mycnet/protocols/text";
import { type ErrorCode, MycnetError, partsOf } from "../../../core/mod.ts";

/** The longest `Retry-After` that is honoured, in ms. */
const maxRetryAfterMs = 60_000;

/** A response other than 2xx, or an `ERROR` event of a watch. */
export class StatusError extends MycnetError {
  /** The HTTP status: 404 not found, 409 conflict, 410 expired, 429 throttled. */
  readonly status: number;
  /** How long the server asks the client to wait, in ms; 0 if it does not say. */
  readonly retryAfterMs: number;

  /** @param body a `Status` object, or whatever a proxy sent instead. */
  constructor(origin: string, status: number, body: unknown, headers?: Headers) {
    const { message, details } = Object(body);
    const said = typeof body === "string" ? body : typeof message === "string" ? message : "";
    const hint = hints[status] ?? "";
    super(
      codeFor(status),
      `the Kubernetes API server at ${origin} returned ${status}: ${
        shorten(said.trim(), 400)
      }${hint}`,
    );
    this.status = status;
    const seconds = Number(headers?.get("retry-after") ?? Object(details).retryAfterSeconds);
    this.retryAfterMs = seconds > 0 ? Math.min(maxRetryAfterMs, seconds * 1000) : 0;
  }
}

const hints: Readonly<Record<number, string>> = {
  401: " (check the token in api.tokenPath)",
  403: " (grant it to the pod's service account, as `mycnet manifest kubernetes` does)",
};

function codeFor(status: number): ErrorCode {
  if (status === 401 || status === 403) return "permission_denied";
  return status === 429 || status >= 500 ? "unavailable" : "internal";
}

/** The HTTP status of a {@linkcode StatusError}; undefined for any other thrown value. */
export function statusOf(error: unknown): number | undefined {
  const { status } = partsOf(error, "status");
  return typeof status === "number" ? status : undefined;
}

/** How long the server asked to wait before a retry, in ms; 0 if it did not. */
export function retryAfterMsOf(error: unknown): number {
  return Number(partsOf(error, "retryAfterMs").retryAfterMs) || 0;
}
