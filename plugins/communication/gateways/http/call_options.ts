/**
 * Parses call options from HTTP headers.
 *
 * Header names are case-insensitive and arrive in lower case, and proxies drop names with unusual
 * characters. Metadata therefore has two forms, and the second wins if both set a key:
 * - A plain lower-case key may have its own header: `mycnet-meta-tenant: acme`.
 * - Any keys, with their case preserved, may share one header in URL query syntax:
 *   `mycnet-metadata: tenantId=acme&plan=gold`.
 */
import { type NamedCallOptions, parseDuration } from "../../../../core/mod.ts";
import { maxKeyBytes } from "../../../shared/calls/idempotency_key.ts";
import { invalidFields } from "../../../shared/http/body.ts";
import type { Encoding } from "../../../shared/http/json_values.ts";
import type { Priority } from "@mycnet/protocols/frame";

/** The prefix of headers that carry one metadata key each. */
const metadataPrefix = "mycnet-meta-";
const maxMetadataKeys = 64;
const priorities: readonly string[] = ["critical", "high", "normal", "low"] satisfies Priority[];

/** The options of one call, which the gateway completes. The timeout is in ms. */
export type MutableOptions =
  & { -readonly [K in keyof NamedCallOptions]: NamedCallOptions[K] }
  & { timeout?: number };

/** The headers of a request that may be options, by name. */
export type OptionHeaders = ReadonlyMap<string, string>;

/** The headers that the gateway reads for a call. One pass costs less than a lookup of each name. */
export class CallHeaders {
  /** Undefined if there are none. */
  options: Map<string, string> | undefined;
  encoding: Encoding = 1;
  traceparent: string | undefined;
  tracestate: string | undefined;
  /** True if the client wants to be told whether it may reopen a stream. */
  resumes = false;
  /** True if the client renews a stream's lease (leases.ts). */
  takesLease = false;
  /** The id of the lease that the request renews, instead of making a call. */
  leaseId: string | undefined;
  /** The id that all attempts of one `add` share. */
  callId: string | undefined;
  #contentLength = NaN;
  #isChunked = false;

  constructor(headers: Headers) {
    headers.forEach((value, name) => {
      if (name === "content-length") this.#contentLength = Number(value);
      else if (name === "transfer-encoding") this.#isChunked = true;
      else if (name === "traceparent") this.traceparent = value;
      else if (name === "tracestate") this.tracestate = value;
      else if (name === "mycnet-encoding") this.encoding = value === "2" ? 2 : 1;
      else if (name === "mycnet-resume") {
        this.resumes = true;
        this.takesLease = value === "2";
      } else if (name === "mycnet-lease") this.leaseId = value;
      else if (name === "mycnet-call-id") this.callId = value;
      else if (name.startsWith("mycnet-") || name === "idempotency-key") {
        (this.options ??= new Map()).set(name, value);
      }
    });
  }

  /** True if the HTTP server ensures that the body has at most so many bytes. */
  isBodyWithin(bytes: number): boolean {
    return this.#contentLength <= bytes && !this.#isChunked;
  }
}

function decoded(text: string, field: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    throw invalidFields([{ field, message: "must be percent-encoded UTF-8" }]);
  }
}

function metadataOf(headers: OptionHeaders): Record<string, string> | undefined {
  const found = new Map<string, string>();
  headers.forEach((value, name) => {
    if (!name.startsWith(metadataPrefix) || name.length === metadataPrefix.length) return;
    // Headers hold Latin-1 only, so values come percent-encoded.
    found.set(name.slice(metadataPrefix.length), decoded(value, name));
  });
  const together = "mycnet-metadata";
  for (const pair of (headers.get(together) ?? "").split("&")) {
    if (pair === "") continue;
    const [key, ...value] = pair.replaceAll("+", " ").split("=");
    found.set(decoded(key, together), decoded(value.join("="), together));
  }
  if (found.size > maxMetadataKeys) {
    throw invalidFields([{
      field: `${metadataPrefix}*`,
      message: `at most ${maxMetadataKeys} are allowed`,
    }]);
  }
  return found.size === 0 ? undefined : Object.fromEntries(found);
}

/** Returns a request's idempotency key, which may be bare or quoted as in the IETF draft. */
function idempotencyKeyOf(headers: OptionHeaders): string | undefined {
  const field = headers.has("idempotency-key") ? "idempotency-key" : "mycnet-idempotency-key";
  const given = headers.get(field);
  if (given === undefined) return undefined;
  const quoted = /^"(.*)"$/.exec(given);
  const key = quoted === null ? given : quoted[1].replace(/\\(["\\])/g, "$1");
  if (key !== "" && key.length <= maxKeyBytes) return key;
  throw invalidFields([{ field, message: `must have 1 to ${maxKeyBytes} characters` }]);
}

/**
 * Reads `mycnet-timeout` ("2s", or milliseconds), `mycnet-priority`, `mycnet-node`, `mycnet-affinity`
 * (percent-encoded), `mycnet-attempts`, `mycnet-version`, `idempotency-key`, `mycnet-metadata` and `mycnet-meta-<key>`.
 * @throws `invalid_argument` naming the header.
 */
export function callOptions(headers: OptionHeaders | undefined): MutableOptions {
  if (headers === undefined) return {};
  const timeout = headers.get("mycnet-timeout");
  const priority = headers.get("mycnet-priority");
  const node = headers.get("mycnet-node");
  const affinity = headers.get("mycnet-affinity");
  const attempts = headers.get("mycnet-attempts");
  const version = headers.get("mycnet-version");
  const metadata = metadataOf(headers);
  const idempotencyKey = idempotencyKeyOf(headers);
  if (priority !== undefined && !priorities.includes(priority)) {
    const message = `must be one of ${priorities.join(", ")}`;
    throw invalidFields([{ field: "mycnet-priority", message }]);
  }
  if (attempts !== undefined && !/^([1-9]|[1-9]\d|1\d\d|2[0-4]\d|25[0-5])$/.test(attempts)) {
    throw invalidFields([{ field: "mycnet-attempts", message: "must be 1 to 255" }]);
  }
  if (version !== undefined && !/^[1-9]\d{0,14}$/.test(version)) {
    throw invalidFields([{ field: "mycnet-version", message: "must be a positive integer" }]);
  }
  const options: MutableOptions = {};
  if (version !== undefined) options.version = Number(version);
  if (timeout !== undefined) {
    const given = /^\d+$/.test(timeout) ? Number(timeout) : timeout;
    options.timeout = parseDuration(given, "mycnet-timeout");
  }
  if (priority !== undefined) options.priority = priority as Priority;
  if (node !== undefined) options.node = node;
  if (affinity !== undefined) options.affinity = decoded(affinity, "mycnet-affinity");
  if (attempts !== undefined) options.attempts = Number(attempts);
  if (metadata !== undefined) options.metadata = metadata;
  if (idempotencyKey !== undefined) options.idempotencyKey = idempotencyKey;
  return options;
}
