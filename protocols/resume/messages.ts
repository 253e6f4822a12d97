/**
 * The messages of a path channel. Each is a header, a JSON object and optional padding:
 *
 *     magic 4 = "MYCP" | size 4, big-endian, of what follows | JSON | zero bytes
 *
 * A receiver ignores types and fields that it does not know.
 */
import { joinBytes } from "../bytes.ts";
import { decodeUtf8, utf8Length, writeUtf8 } from "../utf8.ts";
import type { ResumeReply, ResumeRequest } from "./stream.ts";

/** The first four bytes of each message. They differ from a link frame's in the last one. */
export const channelMagic: readonly number[] = [0x4d, 0x59, 0x43, 0x50];
const headerLength = 8;
const maxMessageBytes = 128 * 1024;
const maxEntries = 256;

/** The number of bytes received on each link, by the link's token. */
export type ReceivedCounts = Readonly<Record<string, number>>;

/** Why a link moves. `placement` puts a new link on its path, and is not a route change. */
export type MoveCause = "failover" | "recovery" | "optimization" | "placement";

/** A path's state and measurements, as the dialler sees them. */
export interface PathReport {
  /** The path's state. */
  readonly state: "active" | "standby" | "recovering" | "failed";
  /** The round-trip time in ms. */
  readonly roundTripMs?: number | undefined;
  /** The fraction of checks that were missed. */
  readonly loss: number;
  /** The bandwidth in bytes per second. */
  readonly bandwidth?: number | undefined;
  /** The number of links on the path. */
  readonly links: number;
  /** Why the path is or is not in use. */
  readonly reason: string;
}

/** A message on a path channel. */
export type ChannelMessage =
  /** The dialler's first message. `ackBytes`: acknowledge after at most this many bytes. */
  | {
    readonly type: "join";
    readonly token: string;
    readonly ackBytes: number;
    readonly proofs?: Readonly<Record<string, string>> | undefined;
  }
  | { readonly type: "joined"; readonly ackBytes: number }
  | {
    readonly type: "probe";
    readonly id: number;
    readonly counts?: ReceivedCounts | undefined;
    /** True if the echo must fill a packet, to test the way back. */
    readonly wantsPadding?: boolean | undefined;
  }
  | {
    readonly type: "echo";
    readonly id: number;
    readonly counts?: ReceivedCounts | undefined;
    /** The tokens of the links from which the sender has stopped reading for now. */
    readonly paused: readonly string[];
  }
  | { readonly type: "ack"; readonly counts: ReceivedCounts }
  | { readonly type: "report" } & PathReport
  | {
    readonly type: "attach";
    readonly token: string;
    readonly cause: MoveCause;
    readonly reason: string;
  } & ResumeRequest
  | { readonly type: "attached" } & ResumeReply
  /** The sender has closed this link, or does not know it. */
  | { readonly type: "end"; readonly token: string }
  | { readonly type: "refuse"; readonly reason: string };

type Check = (value: unknown) => boolean;
const amount: Check = (it) => typeof it === "number" && it >= 0 && it <= Number.MAX_SAFE_INTEGER;
const count: Check = (it) => amount(it) && Number.isInteger(it);
const text = (max: number): Check => (it) => typeof it === "string" && it.length <= max;
const line: Check = (it) => text(512)(it) && !/\p{Cc}/u.test(it as string);
const oneOf = (...values: unknown[]): Check => (it) => values.includes(it);
const optional = (check: Check): Check => (it) => it === undefined || check(it);
const recordOf = (check: Check): Check => (it) => {
  if (typeof it !== "object" || it === null || Array.isArray(it)) return false;
  const values = Object.values(it);
  return values.length <= maxEntries && values.every(check);
};
const listOf = (check: Check): Check => (it) =>
  Array.isArray(it) && it.length <= maxEntries && it.every(check);
const token = text(128);
const probe = { id: count, counts: optional(recordOf(count)) };

const shapes: ReadonlyMap<unknown, readonly (readonly [string, Check])[]> = new Map(
  Object.entries<Record<string, Check>>({
    join: { token, ackBytes: count, proofs: optional(recordOf(text(4096))) },
    joined: { ackBytes: count },
    probe: { ...probe, wantsPadding: optional(oneOf(true, false)) },
    echo: { ...probe, paused: listOf(token) },
    ack: { counts: recordOf(count) },
    report: {
      state: oneOf("active", "standby", "recovering", "failed"),
      roundTripMs: optional(amount),
      loss: (it) => amount(it) && (it as number) <= 1,
      bandwidth: optional(amount),
      links: count,
      reason: line,
    },
    attach: {
      token,
      cause: oneOf("failover", "recovery", "optimization", "placement"),
      reason: line,
      epoch: count,
      received: count,
      oldest: count,
    },
    attached: { received: count, from: count },
    end: { token },
    refuse: { reason: line },
  }).map(([type, shape]) => [type, Object.entries(shape)]),
);

/** Encodes a message with its header, followed by `padding` zero bytes. */
export function encodeChannelMessage(message: ChannelMessage, padding = 0): Uint8Array {
  const json = JSON.stringify(message);
  const payload = new Uint8Array(headerLength + utf8Length(json) + padding);
  const size = payload.length - headerLength;
  writeUtf8(payload, headerLength, json);
  payload.set(channelMagic);
  for (let i = 0; i < 4; i++) payload[4 + i] = size >>> 24 - 8 * i;
  return payload;
}

/** Splits the bytes of a channel into validated messages. */
export class ChannelReader {
  #bytes: Uint8Array = new Uint8Array(0);
  #parts: Uint8Array[] = [];
  #length = 0;
  #needed = headerLength;

  /** Adds a copy of received bytes. Call `next` until it returns undefined. */
  push(bytes: Uint8Array): void {
    this.#parts.push(new Uint8Array(bytes));
    this.#length += bytes.length;
  }

  /**
   * Returns the next complete message, if any.
   * @throws {RangeError} if the input is malformed.
   */
  next(): ChannelMessage | undefined {
    while (this.#length >= this.#needed) {
      const bytes = this.rest();
      if (channelMagic.some((byte, i) => bytes[i] !== byte)) {
        throw new RangeError("a path message has the wrong magic number");
      }
      const size = (bytes[4]! << 24 | bytes[5]! << 16 | bytes[6]! << 8 | bytes[7]!) >>> 0;
      if (size > maxMessageBytes) throw new RangeError(`a path message has ${size} bytes`);
      const end = this.#needed = headerLength + size;
      if (bytes.length < end) return undefined;
      this.#bytes = bytes.subarray(end);
      this.#length -= end;
      this.#needed = headerLength;
      const message = decode(bytes, end);
      if (message !== undefined) return message;
    }
    return undefined;
  }

  /** Returns the bytes after the last message. */
  rest(): Uint8Array {
    const parts = this.#parts.splice(0);
    if (parts.length === 1 && this.#bytes.length === 0) this.#bytes = parts[0]!;
    else if (parts.length > 0) this.#bytes = joinBytes([this.#bytes, ...parts]);
    return this.#bytes;
  }
}

function decode(bytes: Uint8Array, end: number): ChannelMessage | undefined {
  let value: Record<string, unknown> | null;
  const padding = bytes.subarray(0, end).indexOf(0, headerLength);
  try {
    value = JSON.parse(decodeUtf8(bytes, headerLength, padding < 0 ? end : padding));
  } catch {
    throw new RangeError("a path message is not valid JSON");
  }
  if (typeof value?.type !== "string") throw new RangeError("a path message has no type");
  const shape = shapes.get(value.type);
  if (shape === undefined) return undefined;
  for (const [field, check] of shape) {
    if (check(value[field])) continue;
    throw new RangeError(`the path message "${value.type}" has an invalid "${field}"`);
  }
  return value as ChannelMessage;
}
