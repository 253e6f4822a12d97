/** Test helpers. Not exported by the package. */
import { seeded } from "./common.ts";
import { encodeUtf8 } from "../../../protocols/utf8.ts";
import { type SwimConfig, swimPresets } from "../../../protocols/swim/config.ts";
import type {
  SwimDelegate,
  SwimEvent,
  SwimOptions,
  SwimStream,
} from "../../../protocols/swim/context.ts";
import { SwimMachine } from "../../../protocols/swim/machine.ts";
import type { SwimMember } from "../../../protocols/swim/table.ts";
import {
  checkCrc,
  crcOverhead,
  eachOfCompound,
  type GossipCipher,
} from "../../../protocols/swim/wire/envelope.ts";
import {
  AckFields,
  AliveFields,
  messageType,
  PingFields,
  type Span,
  VerdictFields,
  type Versions,
  writeAck,
  writeAlive,
  writeIndirectPing,
  writeNack,
  writePing,
  writeVerdict,
} from "../../../protocols/swim/wire/messages.ts";
import { MsgpackReader, MsgpackWriter } from "../../../protocols/swim/wire/msgpack.ts";

const lenient = new TextDecoder();

/**
 * A non-cryptographic cipher: a 12-byte nonce, the plaintext xored with the key, and a 16-byte tag.
 */
export const toyCipher: GossipCipher = {
  seal(key, plain, additional) {
    const sealed = new Uint8Array(12 + plain.length + 16).fill(7, 0, 12);
    sealed.set(plain.map((byte, i) => byte ^ key[i % key.length]!), 12);
    sealed.set(toyTag(key, sealed.subarray(0, -16), additional), 12 + plain.length);
    return sealed;
  },
  open(key, sealed, additional) {
    const tag = toyTag(key, sealed.subarray(0, -16), additional);
    if (hex(tag) !== hex(sealed.subarray(-16))) return undefined;
    return sealed.slice(12, -16).map((byte, i) => byte ^ key[i % key.length]!);
  },
};

function toyTag(...parts: readonly Uint8Array[]): Uint8Array {
  const tag = new Uint8Array(16);
  for (let at = 0; at < 16; at++) {
    let hash = 0x811c9dc5 ^ at;
    for (const part of parts) for (const byte of part) hash = Math.imul(hash ^ byte, 0x01000193);
    tag[at] = hash >>> 13;
  }
  return tag;
}

/** Decodes hexadecimal. */
export function unhex(hex: string): Uint8Array<ArrayBuffer> {
  return Uint8Array.from(hex.match(/../g) ?? [], (digits) => parseInt(digits, 16));
}

/** Encodes bytes as hexadecimal. */
export function hex(bytes: Uint8Array): string {
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
}

/** A message as tests compare it. */
export type Message = Readonly<Record<string, unknown>> & { readonly type: string };

/** Decodes the messages of an unencrypted packet. */
export function messagesOf(packet: Uint8Array): Message[] {
  const found: Message[] = [];
  const text = (span: Span) => lenient.decode(packet.subarray(span.start, span.end));
  const visit = (start: number, end: number): void => {
    const reader = new MsgpackReader().reset(packet, start + 1, end);
    switch (packet[start]) {
      case messageType.compound:
        return eachOfCompound(packet, start + 1, end, visit);
      case messageType.ping:
      case messageType.indirectPing: {
        const type = packet[start] === messageType.ping ? "ping" : "indirectPing";
        const { sequence, node, nack } = new PingFields().read(reader);
        found.push({ type, sequence, node: text(node), ...(type === "ping" ? {} : { nack }) });
        return;
      }
      case messageType.ack:
      case messageType.nack: {
        const type = packet[start] === messageType.ack ? "ack" : "nack";
        found.push({ type, sequence: new AckFields().read(reader).sequence });
        return;
      }
      case messageType.alive: {
        const { node, incarnation, meta } = new AliveFields().read(reader);
        found.push({ type: "alive", node: text(node), incarnation, meta: text(meta) });
        return;
      }
      case messageType.suspect:
      case messageType.dead: {
        const type = packet[start] === messageType.suspect ? "suspect" : "dead";
        const { node, from, incarnation } = new VerdictFields().read(reader);
        found.push({ type, node: text(node), incarnation, from: text(from) });
        return;
      }
      case messageType.user:
        found.push({ type: "user", text: lenient.decode(packet.subarray(start + 1, end)) });
        return;
      default:
        found.push({ type: `unknown ${packet[start]}` });
    }
  };
  visit(checkCrc(packet) ? crcOverhead : 0, packet.length);
  return found;
}

/** An alive message. The address is 10.0.0.`host`:7946. */
export function alive(
  node: string,
  host: number,
  incarnation = 1,
  meta = "",
  versions: Versions = [1, 5, 2, 2, 5, 5],
): Uint8Array {
  const writer = new MsgpackWriter();
  const ip = Uint8Array.of(10, 0, 0, host);
  writeAlive(writer, incarnation, encodeUtf8(node), ip, 7946, encodeUtf8(meta), versions);
  return writer.copy();
}

/** A suspect or dead message. */
export function verdict(
  type: "suspect" | "dead",
  node: string,
  from: string,
  incarnation = 1,
): Uint8Array {
  const writer = new MsgpackWriter();
  writeVerdict(writer, messageType[type], incarnation, encodeUtf8(node), encodeUtf8(from));
  return writer.copy();
}

/** An ack. */
export function ack(sequence: unknown): Uint8Array {
  const writer = new MsgpackWriter();
  writeAck(writer, sequence as number);
  return writer.copy();
}

/** A nack. */
export function nack(sequence: unknown): Uint8Array {
  const writer = new MsgpackWriter();
  writeNack(writer, sequence as number);
  return writer.copy();
}

/** A ping for `node` that says that it comes from 10.0.0.`host`. */
export function ping(node: string, sequence = 5, host = 0): Uint8Array {
  const writer = new MsgpackWriter();
  const source = { ip: Uint8Array.of(10, 0, 0, host), port: 7946, name: encodeUtf8("x") };
  writePing(writer, sequence, encodeUtf8(node), source);
  return writer.copy();
}

/** The request to ping `node`, said to be at 10.0.0.`target`. */
export function indirect(node: string, target: number, source = 9, nack = true): Uint8Array {
  const writer = new MsgpackWriter();
  const from = { ip: Uint8Array.of(10, 0, 0, source), port: 7946, name: encodeUtf8("x") };
  const ip = Uint8Array.of(10, 0, 0, target);
  writeIndirectPing(writer, 77, encodeUtf8(node), ip, 7946, nack, from);
  return writer.copy();
}

/** Returns the host number that `meet` gives to a one-letter name from `b` on. */
export function hostOf(name: unknown): number {
  return String(name).charCodeAt(0) - 96;
}

/** A machine on a manual clock, with its output and events recorded. */
export class Bench {
  readonly machine: SwimMachine;
  readonly events: SwimEvent[] = [];
  readonly packets: { readonly to: string; readonly messages: Message[] }[] = [];
  readonly raw: Uint8Array[] = [];
  readonly streams: SwimStream[] = [];
  nowMs = 1000;

  /** Creates a member named `self` at 10.0.0.1, with seeded randomness. */
  constructor(
    config: Partial<SwimConfig> = {},
    options: Partial<SwimOptions> = {},
    delegate: SwimDelegate = {},
    readonly encrypted = false,
  ) {
    this.machine = new SwimMachine(
      {
        self: { name: "self", ip: Uint8Array.of(10, 0, 0, 1), port: 7946 },
        config: { ...swimPresets.default, ...config },
        random: seeded(1),
        ...options,
      },
      {
        packet: (to, bytes) => {
          this.raw.push(bytes.slice());
          this.packets.push({ to, messages: encrypted ? [] : messagesOf(bytes) });
        },
        open: (stream) => this.streams.push(stream),
        event: (event) => this.events.push(event),
      },
      this.nowMs,
      delegate,
    );
  }

  /** Delivers a packet from 10.0.0.`host`. */
  hear(packet: Uint8Array, host = 9): void {
    this.machine.handlePacket(packet, `10.0.0.${host}:7946`, this.nowMs);
  }

  /** Adds members `b`, `c`, … at 10.0.0.2, 10.0.0.3, … and drains the resulting broadcasts. */
  meet(...names: string[]): void {
    names.forEach((name, i) => this.hear(alive(name, i + 2)));
    this.quiet();
  }

  /** Drains all broadcasts and clears the recordings. */
  quiet(): void {
    for (let i = 0; i < 100 && this.machine.queued > 0; i++) this.drain();
    this.packets.length =
      this.events.length =
      this.raw.length =
      this.streams.length =
        0;
  }

  /** Pings the machine, so that its ack carries queued broadcasts. No time passes. */
  drain(): void {
    const member = this.machine.members().find(({ name, state }) =>
      name !== "self" && state === "alive"
    );
    if (member === undefined) return;
    const writer = new MsgpackWriter().byte(messageType.ping).map(1).key("SeqNo").uint(1);
    this.machine.handlePacket(writer.copy(), member.address, this.nowMs);
  }

  /** Advances the clock, firing the timer whenever it is due. */
  run(ms: number): void {
    const end = this.nowMs + ms;
    for (;;) {
      const next = this.machine.nextTimerMs;
      if (next === undefined || next > end) break;
      this.nowMs = Math.max(this.nowMs, next);
      this.machine.handleTimer(this.nowMs);
    }
    this.nowMs = end;
  }

  /**
   * Advances the clock until a message of a type is sent. Returns the message and its destination.
   */
  until(type: string, maxMs = 20_000): Message & { readonly to: string } {
    const end = this.nowMs + maxMs;
    let seen = this.packets.length;
    for (;;) {
      for (; seen < this.packets.length; seen++) {
        const { to, messages } = this.packets[seen]!;
        const found = messages.find((message) => message.type === type);
        if (found !== undefined) return { ...found, to };
      }
      const next = this.machine.nextTimerMs;
      if (next === undefined || next > end) throw new Error(`no ${type} within ${maxMs} ms`);
      this.nowMs = Math.max(this.nowMs, next);
      this.machine.handleTimer(this.nowMs);
    }
  }

  /** The state of a member. */
  state(name: string): SwimMember["state"] | undefined {
    return this.machine.member(name)?.state;
  }

  /** The types of the events so far, with the member's name where there is one. */
  get told(): string[] {
    return this.events.map((event) =>
      "member" in event ? `${event.type} ${event.member.name}` : event.type
    );
  }

  /** All messages of a type sent so far. */
  sent(type: string): Message[] {
    return this.packets.flatMap(({ messages }) => messages).filter((it) => it.type === type);
  }
}

/** Runs one machine's stream against another machine, in chunks of at most `piece` bytes. */
export function carry(stream: SwimStream, to: Bench, piece = Infinity): SwimStream | undefined {
  stream.handleConnected(to.nowMs);
  const served = to.machine.accept("10.0.0.1:50000", to.nowMs);
  const pass = (from: SwimStream, to: SwimStream, nowMs: number) => {
    const bytes = from.takeOutput();
    if (bytes === undefined) return;
    for (let at = 0; at < bytes.length; at += piece) {
      to.handleBytes(bytes.subarray(at, Math.min(bytes.length, at + piece)), nowMs);
    }
  };
  if (served === undefined) return undefined;
  pass(stream, served, to.nowMs);
  pass(served, stream, to.nowMs);
  if (!served.done) served.handleClosed(undefined, to.nowMs);
  if (!stream.done) stream.handleClosed(undefined, to.nowMs);
  return served;
}
