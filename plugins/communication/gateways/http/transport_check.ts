/** Checks that the way in which a request came can carry the method's response. */
import { type MethodDescription, MycnetError } from "../../../../core/mod.ts";

const eventStreamType = "text/event-stream";

/**
 * True if the client accepts event streams. A missing Accept header accepts any type (RFC 9110,
 * 12.5.1).
 */
function acceptsEvents(request: Request): boolean {
  const accept = request.headers.get("accept");
  return accept === null || accept.split(",").some((range) => {
    const [type, ...parameters] = range.split(";").map((it) => it.trim().toLowerCase());
    const refused = parameters.some((it) => /^q=0(\.0*)?$/.test(it));
    return !refused && (type === eventStreamType || type === "text/*" || type === "*/*");
  });
}

/** @throws `invalid_argument`, `not_acceptable`. */
export function checkTransport(
  request: Request,
  isOverSocket: boolean,
  subject: string,
  { kind }: MethodDescription,
  isSession: boolean,
): void {
  if (request.method === "GET" && !isSession) {
    throw new MycnetError("invalid_argument", `${subject} is not a session's method; use POST`);
  }
  if (isOverSocket && kind !== "stream") {
    const message = `${subject} is of kind ${kind}, which a WebSocket does not carry; use HTTP`;
    throw new MycnetError("not_acceptable", message);
  }
  if ((kind === "stream" || kind === "duplex") && !acceptsEvents(request)) {
    const message = `${subject} returns a stream; set the Accept header to ${eventStreamType}`;
    throw new MycnetError("not_acceptable", message);
  }
}
