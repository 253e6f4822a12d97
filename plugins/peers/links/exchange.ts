/**
 * The exchanges of a link, its requests and streams, as objects.
 *
 * The machine speaks in stream numbers, its users in objects, which it carries for them. What an
 * exchange is asked for goes straight to the machine's `streams`; what those tell of it comes to its
 * handlers (receiver.ts). It is over after exactly one of: response, failure, reset, the link's end;
 * from then on its methods do nothing, so that neither side needs to look before it speaks.
 */
import { type MessageFields, noFields, type ResetCode } from "@mycnet/protocols/frame";
import type { Streams } from "@mycnet/protocols/link";
import { textOf } from "@mycnet/protocols/text";
import type {
  ExchangeHandlers,
  IncomingExchange,
  IncomingHandlers,
  PeerLink,
} from "../../../core/contracts/peers.ts";
import { codeOf, MycnetError } from "../../../core/kernel/errors.ts";
import { copyOf } from "../../../core/kit/slab.ts";

/** A link as its exchanges know it. */
export interface Carrier extends PeerLink {
  /** The machine's part that sends. */
  readonly streams: Streams<LinkExchange>;
  /** Sends what was queued. False: the link is full. */
  wrote(): boolean;
}

/** One exchange, opened by either side. */
export class LinkExchange implements IncomingExchange {
  readonly link: Carrier;
  /** Its number within the link. */
  stream = 0;
  /** What answers to it. */
  handlers: ExchangeHandlers | IncomingHandlers | undefined;
  /** Its frame type, where this side opened it. */
  readonly type: number;
  /** Monotonic time in ms of the turn in which this side asked for one answer; -1 where the wait for it means nothing. */
  askedMs: number;
  /** True once it is over. */
  over = false;

  /** Made by the link alone. */
  constructor(link: Carrier, handlers?: ExchangeHandlers, type = 0, askedMs = -1) {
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
    return this.link.wrote() && credit;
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

  /** What the link cannot carry becomes a reset that says so. */
  #cannotAnswer(error: unknown): void {
    const { code, message } = translate(error);
    const reset = code === "too_large" || code === "overloaded" ? code : "internal";
    this.link.streams.reset(this.stream, reset, message);
  }
}

/**
 * A body that the machine may refer to for as long as it likes: one of `referencedBytes` and
 * more is copied, unless it was given away. Smaller ones the machine copies itself, at once.
 */
export function kept(
  body: Uint8Array,
  given: boolean,
  { referencedBytes }: Pick<Carrier["streams"], "referencedBytes">,
): Uint8Array {
  return given || body.length < referencedBytes ? body : copyOf(body);
}

/** The machine's errors under the codes of the runtime. */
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
