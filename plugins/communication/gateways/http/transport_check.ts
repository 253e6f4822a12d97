/** Checks that the way in which a request came can carry the method's input and response. */
import { hasByteItems, type MethodDescription, MycnetError } from "../../../../core/mod.ts";
import { bytesType } from "./download.ts";

const eventStreamType = "text/event-stream";

/** Returns the HTTP methods by which a client of the public gateway calls a method. */
export function httpMethodsOf(method: MethodDescription, isSession: boolean): string[] {
  if (isSession) return method.kind === "stream" ? ["POST", "GET"] : ["POST"];
  if (hasByteItems(method, "uploadItem")) return ["POST", "PUT"];
  const isLink = method.kind === "stream" && method.idempotent &&
    hasByteItems(method, "streamItem");
  return isLink ? ["POST", "GET", "HEAD"] : ["POST"];
}

/** Returns the types that a client accepts. Without the header, that is any (RFC 9110, 12.5.1). */
function acceptedTypes(request: Request): string[] {
  return (request.headers.get("accept") ?? "*/*").split(",").flatMap((range) => {
    const [type, ...parameters] = range.split(";").map((it) => it.trim().toLowerCase());
    return parameters.some((it) => /^q=0(\.0*)?$/.test(it)) ? [] : [type];
  });
}

/** True if a service's stream is sent as a file, rather than as events. */
export function wantsFile(request: Request, method: MethodDescription): boolean {
  if (!hasByteItems(method, "streamItem")) return false;
  const isLink = request.method === "GET" || request.method === "HEAD";
  return isLink || acceptedTypes(request).includes(bytesType);
}

/** @throws `not_acceptable`. */
export function checkTransport(
  request: Request,
  isOverSocket: boolean,
  subject: string,
  method: MethodDescription,
): void {
  const { kind } = method;
  const isFile = wantsFile(request, method);
  if (isOverSocket && (kind !== "stream" || isFile)) {
    const message = `${subject} is of kind ${kind}, which a WebSocket does not carry; use HTTP`;
    throw new MycnetError("not_acceptable", message);
  }
  if (isFile || (kind !== "stream" && kind !== "duplex")) return;
  if (acceptedTypes(request).some((it) => [eventStreamType, "text/*", "*/*"].includes(it))) return;
  const message = `${subject} returns a stream; set the Accept header to ${eventStreamType}`;
  throw new MycnetError("not_acceptable", message);
}
