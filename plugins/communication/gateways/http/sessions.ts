/**
 * The parts of an HTTP call that only sessions have.
 *
 * The key is the query parameter `key`. A path segment could not hold every key: URL parsers resolve
 * "." and ".." even when they are percent-encoded, and proxies often decode "%2F".
 */
import { invalidFields } from "../../../shared/http/body.ts";
import { parameter } from "./query.ts";

/** Returns the session key of a request. @throws `invalid_argument` if it has none. */
export function sessionKey(request: Request, type: string): string {
  const key = parameter(request.url, "key");
  if (key !== undefined) return key;
  const message = `is required, because ${type} is a session type: add ?key=... to the URL, ` +
    "or --key to `mycnet call`";
  throw invalidFields([{ field: "key", message }]);
}

/** Returns the input of `subscribe`. `Last-Event-ID` overrides `?after=`, which overrides the body. */
export function subscribeInput(request: Request, body: unknown): unknown {
  const after = lastEventId(request) ?? sequenceOf("after", parameter(request.url, "after"));
  return after === undefined ? body : { after };
}

/** Returns the position of an `EventSource` that reconnects. @throws `invalid_argument`. */
export function lastEventId({ headers }: Request): number | undefined {
  return sequenceOf("Last-Event-ID", headers.get("last-event-id") || undefined);
}

function sequenceOf(field: string, text: string | undefined): number | undefined {
  if (text === undefined) return undefined;
  if (/^\d{1,15}$/.test(text)) return Number(text);
  throw invalidFields([{ field, message: "must be an event's sequence number" }]);
}
