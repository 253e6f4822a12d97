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
  const header = request.headers.get("last-event-id") || undefined;
  const after = header ?? parameter(request.url, "after");
  if (after === undefined) return body;
  if (/^\d{1,15}$/.test(after)) return { after: Number(after) };
  const field = header === undefined ? "after" : "Last-Event-ID";
  throw invalidFields([{ field, message: "must be an event's sequence number" }]);
}
