/**
 * Errors as RFC 9457 problem documents.
 *
 * One table maps the runtime's stable error codes to HTTP statuses, so that the admin endpoint, the
 * gateways and all plugin routes respond consistently. An error without one of these codes is
 * internal. Its message goes only to the log, because it may reveal details of this machine.
 */
import { codeOf, type ErrorCode, errorCodes, partsOf, statedReason } from "../../../core/mod.ts";
import type { JsonResponse } from "./route_types.ts";

/** An invalid field of an input. */
export interface FieldIssue {
  /** The field's dotted path. Empty for the input as a whole. */
  readonly field: string;
  /** Why the field is invalid. */
  readonly message: string;
}

/** An RFC 9457 problem document with our extension members. */
export interface Problem {
  /** `urn:mycnet:error:<code>`. */
  readonly type: string;
  /** A short summary of the problem type, the same for every occurrence. */
  readonly title: string;
  /** The HTTP status. */
  readonly status: number;
  /** An explanation of this occurrence. */
  readonly detail: string;
  /** The stable error code, for programs to compare. */
  readonly code: ErrorCode;
  /** Tells apart some problems that share a code, e.g. `no_route` for `not_found`. */
  readonly reason?: string;
  /** With `no_route`: the plugin that would serve the path, if the node does not run it. */
  readonly plugin?: string;
  /** How to fix the problem. */
  readonly remedy: string;
  /** The invalid fields, if the input was at fault. */
  readonly errors?: readonly FieldIssue[];
  /** Whether a failed call's method may have run. If so, retry only idempotent calls. */
  readonly mayHaveRun?: boolean;
  /** The number of nodes that a failed call tried. */
  readonly attempts?: number;
  /** The name of an error that the service declared. */
  readonly error?: string;
  /** The data of an error that the service declared. */
  readonly data?: unknown;
  /** How long a rate-limited client should wait before retrying, in ms. */
  readonly retryAfterMs?: number;
}

const statuses: Readonly<Partial<Record<ErrorCode, number>>> = {
  config_invalid: 400,
  invalid_argument: 400,
  address_invalid: 400,
  unauthenticated: 401,
  permission_denied: 403,
  not_found: 404,
  unknown_peer: 404,
  method_not_allowed: 405,
  already_exists: 409,
  conflict: 409,
  unique_violation: 409,
  transaction_aborted: 409,
  not_finalized: 409,
  lock_held: 409,
  unsupervised: 409,
  restart_running: 409,
  not_acceptable: 406,
  too_large: 413,
  unsupported_media_type: 415,
  host_refused: 421,
  application: 422,
  signal_refused: 422,
  corrupted: 422,
  state_key_missing: 422,
  overloaded: 429,
  rate_limited: 429,
  aborted: 499, // The client went away: nobody reads this, but logs and proxies count it.
  cancelled: 499,
  unhandled: 501,
  plugin_missing: 501,
  refused: 502,
  unreachable: 503,
  no_connections_established: 503,
  link_lost: 503,
  unavailable: 503,
  no_quorum: 503,
  lease_lost: 503,
  state_lost: 503,
  closed: 503,
  timeout: 504,
  deadline_exceeded: 504,
};

/** Returns the HTTP status of an error code, or 500 for a server fault. */
export function statusOf(code: ErrorCode): number {
  return statuses[code] ?? 500;
}

/** `not_found` as `Not found`. */
function titleOf(code: ErrorCode): string {
  return code[0].toUpperCase() + code.slice(1).replaceAll("_", " ");
}

/** A problem document of a code and a message. */
export function problem(code: ErrorCode, detail: string): Problem {
  return {
    type: `urn:mycnet:error:${code}`,
    title: titleOf(code),
    status: statusOf(code),
    detail,
    code,
    remedy: errorCodes[code],
  };
}

/**
 * Reads invalid fields in either of the two shapes that our errors use. Returns undefined for other
 * values.
 */
function issuesOf(value: unknown): readonly FieldIssue[] | undefined {
  if (!Array.isArray(value) || value.length === 0) return undefined;
  const issues = value.map((it) => {
    const field = Array.isArray(it?.path) ? it.path.join(".") : it?.path ?? it?.field;
    return { field, message: it?.message };
  });
  const sound = issues.every((it) =>
    typeof it.field === "string" && typeof it.message === "string"
  );
  return sound ? issues : undefined;
}

/** Renders any thrown value. */
export function problemOf(error: unknown): Problem {
  const code = codeOf(error);
  if (code === undefined || !Object.hasOwn(errorCodes, code)) {
    return problem("internal", "internal error; see the node's log");
  }
  const { message, issues, details, mayHaveRun, attempts, errorName, data, remedy } = partsOf(
    error,
    "message",
    "issues",
    "details",
    "mayHaveRun",
    "attempts",
    "errorName",
    "data",
    "remedy",
  );
  const errors = issuesOf(issues ?? details);
  const { retryAfterMs } = partsOf(details, "retryAfterMs");
  const reason = statedReason(error);
  return {
    ...problem(code as ErrorCode, typeof message === "string" ? message : code),
    ...(typeof remedy === "string" ? { remedy } : {}),
    ...(reason === undefined ? {} : { reason }),
    ...(errors === undefined ? {} : { errors }),
    ...(typeof mayHaveRun === "boolean" ? { mayHaveRun } : {}),
    ...(typeof attempts === "number" ? { attempts } : {}),
    ...(typeof errorName === "string" ? { error: errorName } : {}),
    ...(data === undefined ? {} : { data }),
    ...(Number.isSafeInteger(retryAfterMs) ? { retryAfterMs: retryAfterMs as number } : {}),
  };
}

/** True for an error that neither the client nor the network caused, and that should be logged. */
export function isInternal(error: unknown): boolean {
  return problemOf(error).status === 500;
}

/**
 * JSON text with status 200, never cached and never sniffed. Deno builds a response several times as
 * fast if its constructor gets no header but the content type.
 */
export function jsonTextResponse(text: string | ReadableStream<Uint8Array>): Response {
  const response = new Response(text, { headers: { "content-type": "application/json" } });
  response.headers.append("cache-control", "no-store");
  response.headers.append("x-content-type-options", "nosniff");
  return response;
}

/** Creates a JSON response that is never cached or sniffed. */
export function json<Value>(
  value: Value,
  status = 200,
  headers?: HeadersInit,
): JsonResponse<Value> {
  return jsonResponse(value, status, headers) as JsonResponse<Value>;
}

function jsonResponse(value: unknown, status: number, headers?: HeadersInit): Response {
  // An error's data may contain bigints, which must not prevent the response.
  const text = JSON.stringify(value, (_, it) => typeof it === "bigint" ? `${it}` : it);
  if (status === 200 && headers === undefined) return jsonTextResponse(`${text}\n`);
  const all = new Headers(headers);
  if (!all.has("content-type")) all.set("content-type", "application/json");
  all.set("cache-control", "no-store");
  all.set("x-content-type-options", "nosniff");
  return new Response(`${text}\n`, { status, headers: all });
}

/** A problem document as a response. */
export function problemResponse(value: Problem, headers?: HeadersInit): Response {
  const all = new Headers(headers);
  all.set("content-type", "application/problem+json");
  if (value.status === 429 || value.status === 503) {
    const { retryAfterMs = 1000 } = value;
    all.set("retry-after", `${Math.max(1, Math.ceil(retryAfterMs / 1000))}`);
  }
  return json(value, value.status, all);
}

/** The response to a path that no route matches. Older command lines match its message. */
export function noRoute(path: string, absent?: Pick<Problem, "plugin" | "remedy">): Response {
  return problemResponse({
    ...problem("not_found", `nothing is served at ${path}`),
    reason: "no_route",
    remedy: "Check the path. /openapi.json lists the routes that this node serves.",
    ...absent,
  });
}

/** Creates a 405 response. @param methods such as `"GET, POST"`. GET implies HEAD. */
export function notAllowed(methods: string): Response {
  const all = methods.split(", ").flatMap((it) => it === "GET" ? [it, "HEAD"] : it);
  const allow = [...new Set(all)].join(", ");
  return problemResponse(
    problem("method_not_allowed", `method not allowed; use ${allow}`),
    { allow },
  );
}
