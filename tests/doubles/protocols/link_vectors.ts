/**
 * Converts frames to and from plain data, using the protocol's own readers and writers. Used for
 * the golden vectors; not exported by the package.
 */
import { headerBytes, readHeader, readU16, readU32 } from "../../../protocols/frame/format.ts";
import { fragmentFlag, writeFragment } from "../../../protocols/frame/fragment.ts";
import {
  laneOf,
  type MessageFields,
  messageKinds,
  writeMessage,
} from "../../../protocols/frame/prefix.ts";
import { PrefixReader } from "../../../protocols/frame/reader.ts";
import { plain } from "./frame.ts";
import {
  type MessageTypeName,
  messageTypeName,
  messageTypes,
  type ResetCode,
} from "../../../protocols/frame/types.ts";
import { FrameWriter } from "../../../protocols/frame/writer.ts";
import { decodeHello, encodeHello, type Hello } from "../../../protocols/negotiation/mod.ts";
import {
  type Accept,
  controlFrame,
  decodeAccept,
  decodeReason,
  encodeAccept,
  encodeReason,
  readReset,
  writeCredit,
  writePing,
  writeReset,
} from "../../../protocols/link/control.ts";

/**
 * A decoded frame: its type, its version and the fields of that type. Bytes are written as
 * `hex:...`.
 */
export type FrameContents = { readonly type: string; readonly version: number } & {
  readonly [key: string]: unknown;
};

/** One golden vector. */
export interface Vector {
  /** The case that the vector covers. */
  readonly name: string;
  /** The whole frame, in hexadecimal. */
  readonly bytes: string;
  /** The decoded frame. */
  readonly says: FrameContents;
}

/** Decodes one frame. */
export function read(bytes: Uint8Array): FrameContents {
  const { type, version, size } = readHeader(bytes);
  const end = headerBytes + size;
  if (end !== bytes.length) throw new Error(`${bytes.length} bytes for a frame of ${end}`);
  const payload = bytes.subarray(headerBytes);
  return asText({
    type: messageTypeName(type),
    version,
    ...contents(type, payload),
  }) as FrameContents;
}

function contents(type: number, payload: Uint8Array): Record<string, unknown> {
  switch (type) {
    case messageTypes["link.hello"]: {
      const hello = decodeHello(payload);
      if (!hello.ok) throw new Error(hello.message);
      return { hello: hello.value };
    }
    case messageTypes["link.accept"]:
      return { accept: decodeAccept(payload) };
    case messageTypes["link.refuse"]:
    case messageTypes["link.goodbye"]:
      return { reason: decodeReason("reason", payload) };
    case messageTypes["link.ping"]:
    case messageTypes["link.pong"]:
      return { id: readU32(payload, 0) };
    case messageTypes["link.ack"]:
    case messageTypes["link.join"]:
    case messageTypes["link.signed"]:
    case messageTypes["link.propose"]:
    case messageTypes["link.confirm"]:
    case messageTypes["link.load"]:
      return { payload };
    case messageTypes["link.credit"]:
      return { stream: readU32(payload, 0), bytes: readU32(payload, 4) };
    case messageTypes["link.reset"]:
      return readReset(payload, 0, payload.length);
    case messageTypes["link.fragment"]:
      return fragmentContents(payload);
  }
  const prefix = new PrefixReader();
  prefix.read(payload, 0, payload.length);
  const { kind, stream, upload, bodyStart, compressed } = prefix;
  const fields = plain(prefix.fields(payload));
  const { algorithm, originalSize } = prefix;
  return {
    kind: messageKinds[kind],
    stream,
    upload,
    fields,
    ...(compressed && { algorithm, originalSize }),
    body: payload.subarray(bodyStart),
  };
}

function fragmentContents(payload: Uint8Array): Record<string, unknown> {
  const [lane, flags] = [payload[0]!, payload[1]!];
  let at = 2;
  const first = (flags & fragmentFlag.first) !== 0;
  const compressed = (flags & fragmentFlag.compressed) !== 0;
  const begins = first &&
    { of: messageTypeName(readU16(payload, at)), total: readU32(payload, at + 2) };
  if (first) at += 6;
  const originalSize = compressed && readU32(payload, at);
  if (compressed) at += 4;
  return {
    lane,
    last: (flags & fragmentFlag.last) !== 0,
    ...begins,
    ...(compressed && { originalSize }),
    bytes: payload.subarray(at),
  };
}

/** Encodes one frame. */
export function write(said: FrameContents): Uint8Array {
  const { type: name, version, ...given } = asBytes(said) as Record<string, never> & FrameContents;
  const type = messageTypes[name as MessageTypeName];
  const writer = new FrameWriter();
  const lane = writer.lanes[0]!;
  switch (name) {
    case "link.hello":
      return controlFrame(version, type, encodeHello(given.hello as Hello));
    case "link.accept":
      return controlFrame(version, type, encodeAccept(given.accept as Accept));
    case "link.refuse":
    case "link.goodbye": {
      const { code, message } = given.reason as { code: string; message: string };
      return controlFrame(version, type, encodeReason(code, message));
    }
    case "link.ping":
    case "link.pong":
      writePing(lane, version, type, given.id as number, 0);
      break;
    case "link.ack":
    case "link.join":
    case "link.signed":
    case "link.propose":
    case "link.confirm":
    case "link.load":
      return controlFrame(version, type, given.payload as Uint8Array);
    case "link.credit":
      writeCredit(lane, version, given.stream as number, given.bytes as number);
      break;
    case "link.reset":
      writeReset(
        lane,
        version,
        given.stream as number,
        given.code as ResetCode,
        given.message as string,
      );
      break;
    case "link.fragment":
      return writtenFragment(version, given);
    default: {
      const fields = given.fields as MessageFields;
      writeMessage(
        lane,
        version,
        type,
        messageKinds.indexOf(given.kind),
        laneOf(fields.priority),
        given.stream as number,
        given.upload as boolean,
        fields,
        given.body as Uint8Array,
        2 ** 24,
        (given.originalSize as number | undefined) ?? 0,
        (given.algorithm as number | undefined) ?? 0,
      );
    }
  }
  return writer.take()!;
}

function writtenFragment(version: number, given: Record<string, unknown>): Uint8Array {
  const bytes = given.bytes as Uint8Array;
  const target = new Uint8Array(64 + bytes.length);
  const flags = (given.of === undefined ? 0 : fragmentFlag.first) |
    (given.last === true ? fragmentFlag.last : 0) |
    (given.originalSize === undefined ? 0 : fragmentFlag.compressed);
  const start = writeFragment(
    target,
    0,
    version,
    given.lane as number,
    flags,
    given.of === undefined ? 0 : messageTypes[given.of as MessageTypeName],
    (given.total ?? given.originalSize ?? 0) as number,
    bytes.length,
  );
  target.set(bytes, start);
  return target.subarray(0, start + bytes.length);
}

function asText(value: unknown): unknown {
  if (value instanceof Uint8Array) return `hex:${value.toHex()}`;
  if (Array.isArray(value)) return value.map(asText);
  if (typeof value !== "object" || value === null) return value;
  return Object.fromEntries(Object.entries(value).map(([key, it]) => [key, asText(it)]));
}

function asBytes(value: unknown): unknown {
  if (typeof value === "string") {
    return value.startsWith("hex:") ? Uint8Array.fromHex(value.slice(4)) : value;
  }
  if (Array.isArray(value)) return value.map(asBytes);
  if (typeof value !== "object" || value === null) return value;
  return Object.fromEntries(Object.entries(value).map(([key, it]) => [key, asBytes(it)]));
}
