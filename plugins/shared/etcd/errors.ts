/** The errors that etcd answers with, in the forms of 3.4 to 3.6. */
import { shorten } from "@mycnet/protocols/text";
import { type ErrorCode, MycnetError } from "../../../core/mod.ts";

const noSpace = /database space exceeded/;
const commonName = /CommonName of client sending a request against gateway/;
/** The answer of Go's HTTP server where no handler has the path. */
const noGateway = /^404 page not found/;
const staleLogin = /invalid auth token|revision of auth store is old|user name is empty/;
/** Its gRPC status is 14 up to etcd 3.5, and 9 from 3.6 on. */
const learner = /rpc not supported for learner/i;

/** Refusals with a known cause. etcd uses one gRPC status for several, so the message decides. */
const causes: readonly (readonly [RegExp, ErrorCode, string])[] = [
  [
    /too many operations in txn/,
    "too_large",
    "write fewer keys at once, or raise etcd's --max-txn-ops, 128 by default",
  ],
  [
    /request is too large|message larger than max/,
    "too_large",
    "write less at once, or raise etcd's --max-request-bytes, 1.5 MiB by default",
  ],
  [
    noSpace,
    "overloaded",
    "NOSPACE: compact and defragment etcd, then run `etcdctl alarm disarm`",
  ],
  [/too many requests/, "overloaded", "etcd cannot keep up with incoming writes"],
  [
    commonName,
    "permission_denied",
    "with authentication on, etcd's gRPC gateway needs a client certificate without a common " +
    "name: set certPath to one, and log in with username",
  ],
  [
    noGateway,
    "unavailable",
    "set `enable-grpc-gateway: true` in etcd's --config-file, where etcd 3.4 leaves it off by " +
    "default, and check that the endpoints option has etcd's client URLs",
  ],
];

/** An error response of etcd. */
export class EtcdError extends MycnetError {
  /** The gRPC status: 5 not found, 7 permission denied, 11 out of range, 16 unauthenticated ... */
  readonly status: number;

  /** Derives the error code and a hint from etcd's status and message. */
  constructor(endpoint: string, status: number, said: string) {
    const denied = status === 7 || status === 16 ||
      /permission denied|user name is empty/.test(said);
    const [, code = "unavailable", hint] = denied
      ? [
        ,
        "permission_denied",
        "check the username and password, and grant the user's role access to the prefix",
      ] as const
      : causes.find(([pattern]) => pattern.test(said)) ?? [];
    super(code, `etcd at ${endpoint} returned: ${said}${hint === undefined ? "" : ` (${hint})`}`);
    this.status = status;
  }
}

/** The error in a response, or in one line of a stream; undefined if it is a result. */
export function etcdErrorIn(endpoint: string, answer: unknown): EtcdError | undefined {
  // These two come from etcd's HTTP server, in plain text.
  if (typeof answer === "string" && (commonName.test(answer) || noGateway.test(answer))) {
    return new EtcdError(endpoint, 2, shorten(answer.trim(), 200));
  }
  const { header, result, error, code, message } = Object(answer);
  if (error !== undefined) {
    // An object within a stream, otherwise a string with the status beside it.
    const inner = Object(error);
    const status = Number(inner.grpc_code ?? inner.code ?? code) || 2;
    return new EtcdError(endpoint, status, String(inner.message ?? error));
  }
  if (header !== undefined || result !== undefined) return undefined;
  // Debian's 3.5 and upstream 3.6 send no `error` field.
  return typeof code === "number" && typeof message === "string"
    ? new EtcdError(endpoint, code, message)
    : new EtcdError(
      endpoint,
      2,
      "a response that is not from etcd 3.4 or later: check the endpoints option",
    );
}

/** Whether etcd has finished with the request, so that it cannot be applied later. */
export function isFinal(error: unknown): boolean {
  return error instanceof EtcdError &&
    (error.code !== "unavailable" || isFromLearner(error) || [3, 5, 11].includes(error.status));
}

/** Whether etcd's database has reached its quota. */
export function isNoSpace(error: unknown): boolean {
  return error instanceof EtcdError && noSpace.test(error.message);
}

/** Whether the requested revision was compacted, or does not exist yet. */
export function isRevisionGone(error: unknown): boolean {
  return error instanceof EtcdError && error.status === 11;
}

/** Whether the member is a learner, which refuses a request without looking at it. */
export function isFromLearner(error: unknown): boolean {
  return error instanceof EtcdError && learner.test(error.message);
}

/** Whether etcd has ended a request at its `grpc-timeout`. */
export function isPastDeadline(error: unknown): boolean {
  return error instanceof EtcdError &&
    (error.status === 4 || /context deadline exceeded/.test(error.message));
}

/** Whether a login was refused because etcd needs none. */
export function isAuthDisabled(error: unknown): boolean {
  return error instanceof EtcdError && /authentication is not enabled/.test(error.message);
}

/** Whether the token is missing, has expired, or predates a change of users or roles. */
export function needsLogin(error: unknown): boolean {
  return error instanceof EtcdError && (error.status === 16 || staleLogin.test(error.message));
}
