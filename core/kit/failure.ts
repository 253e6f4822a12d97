/**
 * Call errors, services' declared errors, and their encoding between nodes.
 *
 * Every failure has a `code` and `mayHaveRun`. False guarantees that no handler saw the call, so a
 * retry is always safe. True means that the outcome is unknown. Tell failures apart by their
 * fields, never by `instanceof`.
 */
import type { ResetCode } from "@mycnet/protocols/frame";
import { decode, encode } from "@mycnet/protocols/codec";
import { shorten, textOf } from "@mycnet/protocols/text";
import type { ErrorSchemas, Methods, ServiceDefinition } from "../contracts/services.ts";
import { codeOf, type ErrorCode, errorCodes, MycnetError, partsOf } from "../kernel/errors.ts";
import type { SchemaInput, SchemaOutput } from "../kernel/schema.ts";
import { statedReason } from "./error_reason.ts";

/** The remedy for a call to an unknown service or method. */
export const unknownServiceRemedy: string =
  "Check the name. `mycnet services` lists the available services, and `mycnet status` shows " +
  "what keeps a node from serving.";

/** The optional details of a {@linkcode CallError}. */
export interface CallFailure extends ErrorOptions {
  /**
   * Whether a handler may have run. Default false. With an explicit false, the handler of a service
   * declares that it has done nothing: its idempotency key is free again, and a call that fails with
   * `unavailable` or `overloaded` is retried.
   */
  readonly mayHaveRun?: boolean;
  /** The number of nodes tried. Default 0. */
  readonly attempts?: number;
  /** The service that was called. */
  readonly service?: string;
  /** The method that was called. */
  readonly method?: string;
  /** The node that was tried last. */
  readonly node?: string;
  /** Code-specific details. See {@linkcode CallError.details}. */
  readonly details?: unknown;
  /** The name of a declared service error. */
  readonly errorName?: string;
  /** The data of a declared service error. */
  readonly data?: unknown;
  /** The suggested fix. Default: the remedy of the error code. */
  readonly remedy?: string;
}

/**
 * The error of a failed call. Handlers and middleware throw one to fail with a specific code:
 * `throw new CallError("not_found", "no such account")`. Any other error reaches the caller as
 * `internal`, and its message goes only to the server's log. The runtime's errors that are no fault
 * of the handler, such as `unique_violation`, keep their code.
 */
export class CallError extends MycnetError {
  /** False if no handler ran, so the call is safe to retry. True if one may have run. */
  readonly mayHaveRun: boolean;
  /** The number of nodes tried, including failed dials. */
  readonly attempts: number;
  /** The service that was called. */
  readonly service: string | undefined;
  /** The method that was called. */
  readonly method: string | undefined;
  /** The node that was tried last. */
  readonly node: string | undefined;
  /** Code-specific details, e.g. a list of `{path, message}` for `invalid_argument`. */
  override readonly details: unknown;
  /** For the code `application`: the name of the declared error. */
  readonly errorName: string | undefined;
  /** For the code `application`: the data of the declared error. */
  readonly data: unknown;

  /** Creates a call error. */
  constructor(code: ErrorCode, message: string, failure: CallFailure = {}) {
    const isUnknownService = code === "not_found" && failure.method !== undefined;
    const remedy = failure.remedy ?? (isUnknownService ? unknownServiceRemedy : undefined);
    super(code, message, "cause" in failure ? { cause: failure.cause, remedy } : { remedy });
    this.name = "CallError";
    this.mayHaveRun = failure.mayHaveRun ?? false;
    this.attempts = failure.attempts ?? 0;
    this.service = failure.service;
    this.method = failure.method;
    this.node = failure.node;
    this.details = failure.details;
    this.errorName = failure.errorName;
    this.data = failure.data;
    const isOwn = failure.service === undefined && failure.method === undefined;
    if (failure.mayHaveRun === false && isOwn) {
      Object.defineProperty(this, refusalKey, { value: true });
    }
  }
}

/**
 * Marks a handler's refusal. The default of `mayHaveRun` is no promise that nothing was done, so the
 * runtime's own errors use the default: they may escape from a handler that has done something.
 */
const refusalKey = Symbol.for("mycnet.refusal");

/** True for an error that was created with `mayHaveRun: false`, and not by a call. */
export function isOwnRefusal(error: unknown): boolean {
  return codeOf(error) !== undefined && Object.hasOwn(error as object, refusalKey);
}

/** The union of a service's declared errors, discriminated by `errorName`. */
export type ServiceError<D> = D extends ServiceDefinition<infer _M, infer E> ? {
    [K in keyof E & string]: CallError & {
      readonly code: "application";
      readonly errorName: K;
      readonly data: SchemaOutput<E[K]>;
    };
  }[keyof E & string]
  : never;

/**
 * Creates a declared error for a handler to throw. The server validates `data` against the declared
 * schema before sending it.
 * @param message a human-readable message. Default: the error's name.
 */
export function serviceError<M extends Methods, E extends ErrorSchemas, K extends keyof E & string>(
  definition: ServiceDefinition<M, E>,
  name: K,
  data: NoInfer<SchemaInput<E[K]>>,
  message: string = name,
): CallError {
  return new CallError("application", message, {
    service: definition.name,
    errorName: name,
    data,
    mayHaveRun: true,
  });
}

/**
 * True when `error` is one of the errors that the service declares; its
 * `errorName` and `data` are then typed. Works across copies of the runtime.
 */
export function isServiceError<M extends Methods, E extends ErrorSchemas>(
  definition: ServiceDefinition<M, E>,
  error: unknown,
): error is ServiceError<ServiceDefinition<M, E>> {
  const name = ownErrorName(definition.name, error);
  return name !== undefined && Object.hasOwn(definition.errors, name);
}

/**
 * True when a write was refused because another record has its value in a unique index. `details`
 * then names the session type or table, and the index. Works across copies of the runtime.
 */
export function isUniqueViolation(error: unknown): error is CallError & {
  readonly code: "unique_violation";
  readonly details: { readonly type: string; readonly index: string };
} {
  if (codeOf(error) !== "unique_violation") return false;
  const { type, index } = partsOf(partsOf(error, "details").details, "type", "index");
  return typeof type === "string" && typeof index === "string";
}

/** Returns the error's name if it is a declared error of that service. */
export function ownErrorName(service: string, error: unknown): string | undefined {
  if (codeOf(error) !== "application") return undefined;
  const { service: of, errorName } = partsOf(error, "service", "errorName");
  return of === service && typeof errorName === "string" ? errorName : undefined;
}

// Failures between nodes.
//
// A failure's body is a MessagePack map {code, message} and, for calls, {mayHaveRun, details,
// errorName, data, remedy}. It is untrusted, so decoding checks each field and never throws.

/** The maximum body size in bytes: the default frame size, less room for the header fields. */
export const maxBodyBytes: number = 16 * 1024 * 1024 - 16 * 1024;
/** The maximum length of a message that is sent, in characters. */
export const maxMessageLength = 4096;

/** A failure as it is sent between nodes. */
export interface Failure {
  readonly code: ErrorCode;
  readonly message: string;
  /** False guarantees that no handler ran. */
  readonly mayHaveRun: boolean;
  readonly details?: unknown;
  readonly errorName?: string;
  readonly data?: unknown;
  /** The suggested fix, if it differs from the code's default. */
  readonly remedy?: string;
  /** True if a session call that was sent ahead failed in its turn, and not for being early. */
  readonly hadTurn?: boolean;
  /** Set if the server is full: by its `concurrency`, or according to its handler. */
  readonly full?: "limit" | "handler";
}

/** A failure to send. `mayHaveRun` defaults to true. */
export type OutgoingFailure = Omit<Failure, "mayHaveRun"> & Partial<Pick<Failure, "mayHaveRun">>;

/** True for a known error code. A newer peer may send others. */
function isKnown(code: unknown): code is ErrorCode {
  return typeof code === "string" && Object.hasOwn(errorCodes, code);
}

/**
 * Converts a thrown value to a failure for another node.
 * @param hidden replaces the message of an unexpected error, which may be confidential.
 */
export function failureOf(error: unknown, hidden: string): OutgoingFailure {
  const code = codeOf(error);
  if (!isKnown(code)) return { code: "internal", message: hidden };
  const reason = statedReason(error);
  const failure = { code, message: textOf(error), ...ownRemedy(error, code) };
  return reason ? { ...failure, details: { reason } } : failure;
}

/** Returns an error's remedy as the field of a failure, unless it is the default of its code. */
export function ownRemedy(error: unknown, code: ErrorCode): Pick<Failure, "remedy"> {
  const { remedy } = partsOf(error, "remedy");
  return typeof remedy === "string" && remedy !== errorCodes[code] ? { remedy } : {};
}

/** Encodes a failure. Details or data that cannot be sent are left out. */
export function encodeFailure(failure: OutgoingFailure): Uint8Array<ArrayBuffer> {
  const message = shorten(failure.message, maxMessageLength);
  try {
    const given = Object.entries({ ...failure, message }).filter(([, it]) => it !== undefined);
    const body = encode(Object.fromEntries(given));
    if (body.length <= maxBodyBytes) return body;
  } catch {
    // Fall back to the minimal form below.
  }
  const { code, mayHaveRun = true } = failure;
  return encode({ code, message, mayHaveRun });
}

/** Decodes a failure. Never throws. */
export function decodeFailure(body: Uint8Array): Failure {
  try {
    const { code, message, mayHaveRun, details, errorName, data, remedy, hadTurn, full } = decode(
      body,
    ) as Record<string, unknown>;
    return {
      code: isKnown(code) ? code : "internal",
      message: typeof message === "string" ? shorten(message, maxMessageLength) : "no reason given",
      mayHaveRun: mayHaveRun !== false,
      details,
      errorName: typeof errorName === "string" ? errorName : undefined,
      data,
      ...(typeof remedy === "string" ? { remedy: shorten(remedy, maxMessageLength) } : {}),
      ...(hadTurn === true && { hadTurn }),
      ...((full === "limit" || full === "handler") && mayHaveRun === false && { full }),
    };
  } catch {
    return {
      code: "internal",
      message: "the error response could not be decoded",
      mayHaveRun: true,
    };
  }
}

/** Why an exchange ended without an answer: the other side's reset, or the end of the link. */
export interface ExchangeLoss {
  readonly code: ResetCode | "link_lost";
  readonly message: string;
}

/** Converts a reset code to the caller's error code. */
export function codeOfReset(code: ExchangeLoss["code"]): ErrorCode {
  if (code === "shutting_down") return "unavailable";
  return isKnown(code) ? code : "internal";
}

/** Creates the caller's error for a lost exchange. @param what e.g. `"vote" to node "b"`. */
export function lossError({ code, message }: ExchangeLoss, what: string): MycnetError {
  return new MycnetError(codeOfReset(code), `${what} failed: ${message === "" ? code : message}`);
}
