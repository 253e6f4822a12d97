/**
 * Test helpers: two connected link machines on a manual clock, with all events recorded. Not
 * exported by the package.
 */
import { writeU32 } from "../../../protocols/frame/format.ts";
import { type MessageFields, noFields, writeMessage } from "../../../protocols/frame/prefix.ts";
import { messageTypes } from "../../../protocols/frame/types.ts";
import { FrameWriter } from "../../../protocols/frame/writer.ts";
import type { NodeDescription } from "../../../protocols/identity.ts";
import type { LinkCapabilities } from "../../../protocols/negotiation/mod.ts";
import { decodeUtf8, encodeUtf8 } from "../../../protocols/utf8.ts";
import { controlFrame } from "../../../protocols/link/control.ts";
import { LinkMachine } from "../../../protocols/link/machine.ts";
import type { LinkCloseReason, LinkHandler, LinkOptions } from "../../../protocols/link/types.ts";

/** A non-cryptographic 32-byte digest that depends on every input byte. */
export function toyDigest(bytes: Uint8Array): Uint8Array {
  const digest = new Uint8Array(32);
  for (let word = 0; word < 8; word++) {
    let hash = 0x811c9dc5 ^ word;
    for (const byte of bytes) hash = Math.imul(hash ^ byte, 0x01000193);
    writeU32(digest, word * 4, hash >>> 0);
  }
  return digest;
}

/** A node of cluster `test`. */
export function node(id: string, change: Partial<NodeDescription> = {}): NodeDescription {
  return { cluster: "test", type: "sclerotia", id, generation: 1, version: "0.1.0", ...change };
}

/** Fixed capabilities, independent of the build, because tests compare exact bytes. */
export const capabilities: LinkCapabilities = Object.freeze({
  codecs: ["msgpack"],
  compressions: ["none"],
  reliabilities: ["best-effort"],
});

/** Options that make a link between `a` (the dialler) and `b`. */
export function options(
  role: LinkOptions["role"],
  change: Partial<LinkOptions> = {},
): LinkOptions {
  return {
    role,
    self: node(role === "dialer" ? "a" : "b"),
    authentication: { kind: "fiat" },
    encryption: "standard",
    capabilities,
    profiles: {},
    addresses: [],
    nonce: new Uint8Array(16).fill(role === "dialer" ? 1 : 2),
    digest: toyDigest,
    ...change,
  };
}

/** One recorded event. Short bodies are recorded as strings. */
export type RecordedEvent = readonly unknown[];

/** A handler that records all events, with a hook for tests. */
export class Recorder implements LinkHandler {
  readonly events: RecordedEvent[] = [];
  readonly fields: MessageFields[] = [];
  closedBecause: LinkCloseReason | undefined;
  /** Runs after the event has been recorded. */
  hook: ((event: RecordedEvent, body: Uint8Array | undefined) => void) | undefined;

  up(peer: NodeDescription): void {
    this.#add(["up", peer.id]);
  }
  message(type: number, fields: MessageFields, body: Uint8Array): void {
    this.fields.push(fields);
    this.#add(["message", type, text(body)], body);
  }
  request(
    stream: number,
    type: number,
    fields: MessageFields,
    body: Uint8Array,
    upload: boolean,
  ): undefined {
    this.fields.push(fields);
    this.#add(["request", stream, type, text(body), upload], body);
  }
  response(stream: number, fields: MessageFields, body: Uint8Array): void {
    this.fields.push(fields);
    this.#add(["response", stream, text(body)], body);
  }
  failure(stream: number, fields: MessageFields, body: Uint8Array): void {
    this.fields.push(fields);
    this.#add(["failure", stream, text(body)], body);
  }
  item(stream: number, body: Uint8Array): void {
    this.#add(["item", stream, text(body)], body);
  }
  end(stream: number): void {
    this.#add(["end", stream]);
  }
  reset(stream: number, code: string, message: string): void {
    this.#add(["reset", stream, code, message]);
  }
  writable(stream: number): void {
    this.#add(["writable", stream]);
  }
  accepted(stream: number): void {
    this.#add(["accepted", stream]);
  }
  health(status: string): void {
    this.#add(["health", status]);
  }
  ack(payload: Uint8Array): void {
    this.#add(["ack", payload.slice()]);
  }
  /** The number of checks that timed out. */
  missed = 0;
  checked(tookMs: number | undefined): void {
    if (tookMs === undefined) this.missed++;
  }
  goodbye(code: string, message: string): void {
    this.#add(["goodbye", code, message]);
  }
  /**
   * Streams in flight when the link closed. Their order is unspecified, so they are kept apart from
   * `events`.
   */
  readonly lostStreams: [stream: number, sent: boolean][] = [];
  lost(stream: number, sent: boolean): void {
    this.lostStreams.push([stream, sent]);
  }
  closed(reason: LinkCloseReason): void {
    if (this.closedBecause !== undefined) throw new Error("closed was told twice");
    this.closedBecause = reason;
    this.#add(["closed", reason.kind, reason.code, reason.by]);
  }

  /** The events since the last call, without round trips. */
  take(): RecordedEvent[] {
    return this.events.splice(0);
  }

  #add(event: RecordedEvent, body?: Uint8Array): void {
    this.events.push(event);
    this.hook?.(event, body);
  }
}

/** Two machines and a clock. Bytes are delivered only on request. */
export class Pair {
  nowMs = 1000;
  /** The size of the chunks in which bytes are delivered; 0 delivers them whole. */
  pieceBytes = 0;
  readonly dialerEvents: Recorder = new Recorder();
  readonly acceptorEvents: Recorder = new Recorder();
  readonly dialer: LinkMachine;
  readonly acceptor: LinkMachine;

  constructor(dialer: Partial<LinkOptions> = {}, acceptor: Partial<LinkOptions> = {}) {
    this.dialer = new LinkMachine(options("dialer", dialer), this.dialerEvents, this.nowMs);
    this.acceptor = new LinkMachine(options("acceptor", acceptor), this.acceptorEvents, this.nowMs);
  }

  /** Delivers output in both directions until none is left. */
  flush(): void {
    for (let i = 0; i < 10_000; i++) {
      const one = this.carry(this.dialer, this.acceptor);
      const other = this.carry(this.acceptor, this.dialer);
      if (!one && !other) return;
    }
    throw new Error("the machines never stop talking");
  }

  /** Delivers the next output of `from`. Returns false if there was none. */
  carry(from: LinkMachine, to: LinkMachine): boolean {
    const output = from.takeOutput();
    if (output === undefined) return false;
    const size = this.pieceBytes || output.length;
    for (let at = 0; at < output.length; at += size) {
      to.handleBytes(output.subarray(at, at + size), this.nowMs);
    }
    from.giveBack(output);
    return true;
  }

  /** Advances the clock, firing timers when due and delivering their output. */
  advance(ms: number, deliver: boolean = true): void {
    const end = this.nowMs + ms;
    for (let i = 0; i < 100_000; i++) {
      const next = Math.min(
        this.dialer.nextTimerMs ?? Infinity,
        this.acceptor.nextTimerMs ?? Infinity,
      );
      if (next > end) {
        this.nowMs = end;
        return;
      }
      this.nowMs = Math.max(this.nowMs, next);
      this.dialer.handleTimer(this.nowMs);
      this.acceptor.handleTimer(this.nowMs);
      if (deliver) this.flush();
    }
    throw new Error("timers never stop");
  }

  /** Returns a pair that has completed its handshake, with the handshake's events discarded. */
  static up(dialer: Partial<LinkOptions> = {}, acceptor: Partial<LinkOptions> = {}): Pair {
    const pair = new Pair(dialer, acceptor);
    pair.flush();
    if (pair.dialer.state !== "up" || pair.acceptor.state !== "up") {
      throw new Error(`not up: ${JSON.stringify(pair.acceptorEvents.events)}`);
    }
    pair.dialerEvents.take();
    pair.acceptorEvents.take();
    return pair;
  }
}

/** Encodes a string as UTF-8. */
export function bytes(text: string): Uint8Array<ArrayBuffer> {
  return encodeUtf8(text);
}

/** Returns the recorded form of a body: its text, or its length if it is long. */
function text(body: Uint8Array): string | number {
  return body.length > 64 ? body.length : decodeUtf8(body);
}

/** A message frame as a peer might forge it. */
export function forged(
  kindNumber: number,
  stream: number,
  body: Uint8Array = new Uint8Array(),
  upload = false,
): Uint8Array<ArrayBuffer> {
  const writer = new FrameWriter();
  const lane = writer.lanes[2]!;
  const call = messageTypes["service.call"];
  writeMessage(lane, 0x0100, call, kindNumber, 2, stream, upload, noFields, body, 2 ** 24);
  return writer.take()!;
}

/** A control frame as a peer might forge it. */
export function control(
  name: keyof typeof messageTypes,
  payload: Uint8Array,
): Uint8Array<ArrayBuffer> {
  return controlFrame(0x0100, messageTypes[name], payload);
}
