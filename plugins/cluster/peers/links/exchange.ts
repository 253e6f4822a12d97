/**
 * The object that represents one request or stream on a link.
 *
 * The link machine identifies exchanges by stream number, and stores this object with each. Method
 * calls go straight to the machine's `streams`, and the machine's events reach the exchange's
 * handlers through receiver.ts. An exchange ends with exactly one of: a response, a failure, a
 * reset, or the end of the link. After that its methods do nothing, so callers need not check
 * first.
 */
import { type MessageFields, noFields, type ResetCode } from "@mycnet/protocols/frame";
import type { Streams } from "@mycnet/protocols/link";
import {
  codeOf,
  copyOf,
  type ExchangeHandlers,
  type IncomingExchange,
  type IncomingHandlers,
  MycnetError,
  type PeerLink,
  textOf,
} from "../../../../core/mod.ts";

/** The part of a link that its exchanges use. */
export interface ExchangeLink extends PeerLink {
  /** The sending half of the link machine. */
  readonly streams: Streams<LinkExchange>;
  /** Schedules a write of the queued output. Returns false if the link is full. */
  wrote(): boolean;
}

/** One exchange, opened by either side. */
export class LinkExchange implements IncomingExchange {
  readonly link: ExchangeLink;
  /** The stream number within the link. */
  stream = 0;
  handlers: ExchangeHandlers | IncomingHandlers | undefined;
  /** The frame type, if this side opened the exchange. */
  readonly type: number;
  /** The monotonic time at which this side sent a unary request; -1 if latency is not measured. */
  askedMs: number;
  over = false;
  /** What the peer has asked for, if its request is still open after its handler has returned. */
  request: { readonly type: number; readonly route: string | undefined } | undefined;

  /** Only the link creates exchanges. */
  constructor(link: ExchangeLink, handlers?: ExchangeHandlers, type = 0, askedMs = -1) {
    this.link = link;
    this.handlers = handlers;
    this.type = type;
    this.askedMs = askedMs;
  }

  item(body: Uint8Array, given = false): boolean {
    if (this.over) return false;
    const { streams } = this.link;
    let credit: boolean;
    try {
      credit = streams.item(this.stream, kept(body, given, streams));
    } catch (error) {
      throw translate(error);
    }
    this.link.wrote();
    return credit;
  }

  end(): void {
    if (this.over) return;
    this.link.streams.end(this.stream);
    this.link.wrote();
  }

  grant(bytes: number): void {
    if (this.over) return;
    this.link.streams.grant(this.stream, bytes);
    this.link.wrote();
  }

  widen(bytes: number): void {
    if (this.over) return;
    this.link.streams.widen(this.stream, bytes);
    this.link.wrote();
  }

  accept(): void {
    if (this.over) return;
    this.link.streams.accept(this.stream);
    this.link.wrote();
  }

  reset(code: ResetCode, message = ""): void {
    if (this.over) return;
    this.over = true;
    this.link.streams.reset(this.stream, code, message);
    this.link.wrote();
  }

  respond(body: Uint8Array, fields: MessageFields = noFields): boolean {
    if (this.over) return true;
    this.over = true;
    const { streams } = this.link;
    try {
      streams.respond(this.stream, fields, kept(body, false, streams));
    } catch (error) {
      this.#cannotAnswer(error);
    }
    return this.link.wrote();
  }

  fail(body: Uint8Array, fields: MessageFields = noFields): void {
    if (this.over) return;
    this.over = true;
    const { streams } = this.link;
    try {
      streams.fail(this.stream, fields, kept(body, false, streams));
    } catch (error) {
      this.#cannotAnswer(error);
    }
    this.link.wrote();
  }

  /** Resets the exchange when the link cannot carry its response. */
  #cannotAnswer(error: unknown): void {
    const { code, message } = translate(error);
    const reset = code === "too_large" || code === "overloaded" ? code : "internal";
    this.link.streams.reset(this.stream, reset, message);
  }
}

/**
 * Returns a body that the machine may keep a reference to. A body of at least `referencedBytes` is
 * copied, unless the caller gave up ownership. The machine copies smaller ones itself.
 */
export function kept(
  body: Uint8Array,
  given: boolean,
  { referencedBytes }: Pick<ExchangeLink["streams"], "referencedBytes">,
): Uint8Array {
  return given || body.length < referencedBytes ? body : copyOf(body);
}

/** Converts an error of the link machine to a `MycnetError`. */
export function translate(error: unknown): MycnetError {
  const message = textOf(error);
  switch (codeOf(error)) {
    case "overloaded":
      return new MycnetError("overloaded", message);
    case "closed":
      return new MycnetError("unavailable", message);
    case "too_large":
      return new MycnetError("too_large", message);
    case "invalid":
      return new MycnetError("invalid_argument", message);
    default:
      return new MycnetError("internal", message, { cause: error });
  }
}
