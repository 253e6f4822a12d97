/** Reads what clients send over a WebSocket. See plugins/communication/gateways/README.md. */
import { z } from "zod";
import {
  decodeText,
  MycnetError,
  parseJsonInput,
  parseValue,
  type SchemaResult,
} from "../../../../core/mod.ts";
import { invalidFields } from "../../../shared/http/body.ts";

/** The name of the subprotocol. */
export const subprotocol = "mycnet.v1";
/** The longest JSON text of a request's head, in characters. */
export const maxHeadLength: number = 16 * 1024;

/** A URL parser leaves such a path as it is, so that it cannot reach the application's own routes. */
const streamPath = /^\/services(\/\w[^/\\?#\s]*){2}(\?[^#]*)?$/;

const head = z.lazy(() =>
  z.object({
    path: z.string().regex(streamPath),
    headers: z.record(z.string(), z.string()).default({}),
    cookies: z.boolean().default(false),
  })
);

const id = () => z.int().min(1);
const message = z.lazy(() =>
  z.union([
    z.tuple([id(), z.literal("credit"), z.int().min(1)]),
    z.tuple([id(), z.literal("open"), head, z.string().nullish()]),
    z.tuple([id(), z.literal("cancel")]),
    z.tuple([z.literal(0), z.literal("pong")]),
  ])
);

/** The path, headers and cookie mode of a stream's request. */
export type Head = z.output<typeof head>;
/** A message from a client. */
export type ClientMessage = z.output<typeof message>;

/** Parses a message. Undefined if it is malformed. */
export function parseMessage(text: string): ClientMessage | undefined {
  try {
    const result = parseValue(message, parseJsonInput(text)) as SchemaResult<ClientMessage>;
    if (result.issues !== undefined) return undefined;
    const parsed = result.value;
    const isTooLong = parsed[1] === "open" && JSON.stringify(parsed[2]).length > maxHeadLength;
    return isTooLong ? undefined : parsed;
  } catch {
    return undefined;
  }
}

/** Returns the id of the stream that a message opens, without parsing the rest of it. */
export function openedId(text: string): number | undefined {
  const match = /^\[\s*([1-9]\d{0,14})\s*,\s*"open"/.exec(text);
  return match === null ? undefined : Number(match[1]);
}

/** True if a request asks for a WebSocket with this protocol, even if a proxy has removed `Upgrade`. */
export function isHandshake({ method, headers }: Request): boolean {
  return method === "GET" && offeredProtocols(headers)[0] === subprotocol;
}

function offeredProtocols(headers: Headers): string[] {
  return (headers.get("sec-websocket-protocol") ?? "").split(",").map((it) => it.trim());
}

/**
 * Returns the head of a socket's first request. It comes as the second subprotocol, which is the
 * only header of a handshake that a page can set. @throws `invalid_argument`.
 */
export function firstHead({ headers }: Request): Head {
  try {
    const bytes = Uint8Array.fromBase64(offeredProtocols(headers)[1], { alphabet: "base64url" });
    return head.parse(parseJsonInput(decodeText(bytes, "the head")));
  } catch {
    const message = `must be "${subprotocol}" and the head of the first request in base64url`;
    throw invalidFields([{ field: "Sec-WebSocket-Protocol", message }]);
  }
}

/** The error with which a client is told to make a request over HTTP. */
export function needsHttp(message: string, remedy: string): MycnetError {
  return new MycnetError("not_acceptable", message, { remedy });
}
