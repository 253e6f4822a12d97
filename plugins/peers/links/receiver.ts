/** Dispatches the events of a link's state machine to message handlers and exchanges. */
import { messageClassOf, type MessageFields, type ResetCode } from "@mycnet/protocols/frame";
import type { NodeDescription } from "@mycnet/protocols/identity";
import type { LinkCloseReason, LinkHandler } from "@mycnet/protocols/link";
import type { Hello, NegotiatedProfile } from "@mycnet/protocols/negotiation";
import type { Policy } from "../../../core/contracts/identity.ts";
import {
  type ExchangeHandlers,
  type MessageHandler,
  sequencedMessages,
} from "../../../core/contracts/peers.ts";
import type { HealthStatus } from "../../../core/contracts/telemetry.ts";
import { errorFields, type Logger } from "../../../core/kernel/host.ts";
import type { LatencyMeter } from "../../shared/latency.ts";
import { sporeGossip } from "./background.ts";
import { type Carrier, LinkExchange } from "./exchange.ts";

/** The slot of private links, of which there may be many. They are in no table of peers. */
export const privateSlot = 63;

/** What those who receive for a link work with. */
export interface ReceiverSetup {
  /** Who handles which frame type; read at each message. */
  readonly handlers: ReadonlyMap<number, MessageHandler>;
  /** What the peer may send. */
  readonly policy: Policy;
  /** Where the times of requests are recorded, for all links of a node together. */
  readonly latency: LatencyMeter;
}

/** The link for which a receiver works. */
interface ReceivingLink extends Carrier {
  readonly slot: number;
  readonly heardAtMs: number;
  readonly log: Logger;
  gossipMessages: number;
  cameUp(hello: Hello): void;
  adapted(profile: NegotiatedProfile): void;
  acked(payload: Uint8Array): void;
  healthChanged(): void;
  checked(tookMs: number | undefined): void;
  parting(code: string, message: string): void;
  down(reason: LinkCloseReason): void;
  destroy(message: string): Promise<void>;
}

type EndReason = Parameters<ExchangeHandlers["closed"]>[0];

/** Classes of messages whose admission is remembered; messages of others are nobody's here. */
const maxClass = 31;

/**
 * Hears what the machine of one link tells, and tells those whom it concerns.
 *
 * An exchange is told of its end exactly once, and whether a byte of it can have left where it is
 * lost with the link. What a handler throws goes no further than a log line and a reset. How many
 * exchanges there are is bounded by the machine (`maxExchanges`, `maxStreams`, each way).
 */
export class Receiver implements LinkHandler<LinkExchange> {
  readonly #link: ReceivingLink;
  readonly #handlers: ReadonlyMap<number, MessageHandler>;
  readonly #policy: Policy;
  readonly #latency: LatencyMeter;
  /** The request whose handler is at work: the machine does not have its object yet. */
  #serving: LinkExchange | undefined;
  /** How that one ended meanwhile. */
  #servingEnded: EndReason | undefined;
  // The policy is asked for every message, so its word on each class is remembered for as long as
  // it holds: one bit for each that is let in.
  #admitted = 0;
  #policyRevision = -1;
  // Answers of this read that have not been told: nearly all are to one turn's requests of one type.
  #answers = 0;
  #answersType = 0;
  #answersAskedMs = 0;

  /** Has heard nothing. */
  constructor(link: ReceivingLink, { handlers, policy, latency }: ReceiverSetup) {
    this.#link = link;
    this.#handlers = handlers;
    this.#policy = policy;
    this.#latency = latency;
  }

  up(_peer: NodeDescription, _profile: NegotiatedProfile, hello: Hello): void {
    this.#link.cameUp(hello);
  }

  adapted(profile: NegotiatedProfile): void {
    this.#link.adapted(profile);
  }

  message(type: number, fields: MessageFields, body: Uint8Array): void {
    if (type === sporeGossip) this.#link.gossipMessages++;
    try {
      const sequenced = fields.sequence !== undefined;
      const refusal = sequenced ? undefined : this.#refusal(type);
      const handler = this.#handlers.get(sequenced ? sequencedMessages : type);
      if (refusal === undefined && handler?.message !== undefined) {
        handler.message(this.#link, fields, body, type);
      } else if (this.#link.slot === privateSlot) {
        // Its owner counts what arrives, and would take the next message for this one.
        void this.#link.destroy(refusal ?? `this node has no handler for messages of type ${type}`);
      }
    } catch (error) {
      this.#handlerThrew(type, error);
    }
  }

  request(
    stream: number,
    type: number,
    fields: MessageFields,
    body: Uint8Array,
    upload: boolean,
  ): LinkExchange | undefined {
    const exchange = new LinkExchange(this.#link);
    exchange.stream = stream;
    const refusal = this.#refusal(type);
    if (refusal !== undefined) {
      exchange.reset("permission_denied", refusal);
      return undefined;
    }
    const handler = this.#handlers.get(type);
    if (handler?.request === undefined) {
      exchange.reset("unhandled", `this node has no handler for requests of type ${type}`);
      return undefined;
    }
    this.#serving = exchange;
    this.#servingEnded = undefined;
    try {
      exchange.handlers = handler.request(exchange, fields, body, upload);
      if (this.#servingEnded !== undefined) this.#closed(exchange, this.#servingEnded);
      // Most are answered by now, and there is nothing to be told any more.
      if (exchange.over) return undefined;
      if (exchange.handlers === undefined) {
        throw new Error("the handler neither responded nor returned exchange handlers");
      }
      return exchange;
    } catch (error) {
      this.#handlerThrew(type, error);
      exchange.reset("internal", "the handler failed; see the serving node's log");
      return undefined;
    } finally {
      this.#serving = undefined;
    }
  }

  // Written out, since a closure for each would be garbage for each message.

  response(
    _stream: number,
    fields: MessageFields,
    body: Uint8Array,
    exchange: LinkExchange,
  ): void {
    this.#answered(exchange);
    try {
      asker(exchange).response(fields, body);
    } catch (error) {
      this.#threw(exchange, error);
    }
  }

  failure(_stream: number, fields: MessageFields, body: Uint8Array, exchange: LinkExchange): void {
    this.#answered(exchange);
    try {
      asker(exchange).failure(fields, body);
    } catch (error) {
      this.#threw(exchange, error);
    }
  }

  item(_stream: number, body: Uint8Array, exchange: LinkExchange): void {
    try {
      exchange.askedMs = -1; // A stream lasts as long as it likes.
      exchange.handlers?.item(body);
    } catch (error) {
      this.#threw(exchange, error);
    }
  }

  end(_stream: number, exchange: LinkExchange): void {
    try {
      exchange.handlers?.end();
    } catch (error) {
      this.#threw(exchange, error);
    }
  }

  writable(_stream: number, exchange: LinkExchange): void {
    try {
      exchange.handlers?.writable();
    } catch (error) {
      this.#threw(exchange, error);
    }
  }

  accepted(_stream: number, exchange: LinkExchange): void {
    try {
      asker(exchange).accepted?.();
    } catch (error) {
      this.#threw(exchange, error);
    }
  }

  /** @param exchange undefined for the one whose handler is at work; so for `lost`. */
  reset(
    _stream: number,
    code: ResetCode,
    message: string,
    exchange: LinkExchange | undefined,
  ): void {
    this.#over(exchange, { code, message, sent: true });
  }

  lost(
    _stream: number,
    sent: boolean,
    { message }: LinkCloseReason,
    exchange: LinkExchange | undefined,
  ): void {
    this.#over(exchange, { code: "link_lost", message: `the link closed: ${message}`, sent });
  }

  ack(payload: Uint8Array): void {
    this.#link.acked(payload);
  }

  health(status: HealthStatus): void {
    this.#link.healthChanged();
    if (status !== "unhealthy") return;
    for (const exchange of this.#link.streams.asked()) {
      try {
        if (!exchange.over) asker(exchange).silent?.();
      } catch (error) {
        this.#threw(exchange, error);
      }
    }
  }

  checked(tookMs: number | undefined): void {
    this.#link.checked(tookMs);
  }

  goodbye(code: string, message: string): void {
    this.#link.parting(code, message);
  }

  closed(reason: LinkCloseReason): void {
    this.#link.down(reason);
  }

  /** All that was read is handled: records how long its answers took. */
  tellAnswers(): void {
    if (this.#answers === 0) return;
    // Both times were read for a whole turn and a whole read anyway: a clock for each costs more.
    const { heardAtMs } = this.#link;
    const tookMs = heardAtMs - this.#answersAskedMs;
    this.#latency.record(this.#answersType, tookMs, heardAtMs, this.#answers);
    this.#answers = 0;
  }

  #answered(exchange: LinkExchange): void {
    exchange.over = true;
    const { type, askedMs } = exchange;
    if (askedMs < 0) return;
    if (type !== this.#answersType || askedMs !== this.#answersAskedMs) {
      this.tellAnswers();
      this.#answersType = type;
      this.#answersAskedMs = askedMs;
    }
    this.#answers++;
  }

  /** Why a message of this type is not let in; undefined: it is. */
  #refusal(type: number): string | undefined {
    const policy = this.#policy;
    if (this.#policyRevision !== policy.revision) {
      this.#policyRevision = policy.revision;
      this.#admitted = 0;
    }
    const index = type >> 8;
    const bit = index < maxClass ? 1 << index : 0;
    if ((this.#admitted & bit) !== 0) return undefined;
    const { peer } = this.#link;
    const what = messageClassOf(type) ?? "unknown";
    const reason = policy.refusal(peer, "send", what);
    if (reason === undefined) this.#admitted |= bit;
    else policy.refused(peer, "send", what, reason);
    return reason;
  }

  /** @param exchange undefined for the one whose handler is at work, which is told afterwards. */
  #over(exchange: LinkExchange | undefined, reason: EndReason): void {
    if (exchange !== undefined) {
      exchange.over = true;
      this.#closed(exchange, reason);
    } else if (this.#serving !== undefined && !this.#serving.over) {
      this.#serving.over = true;
      this.#servingEnded = reason;
    }
  }

  #closed(exchange: LinkExchange, reason: EndReason): void {
    try {
      exchange.handlers?.closed(reason);
    } catch (error) {
      this.#threw(exchange, error);
    }
  }

  #threw(exchange: LinkExchange, error: unknown): void {
    this.#handlerThrew(undefined, error);
    exchange.reset("internal", "the handler failed; see its node's log");
  }

  #handlerThrew(type: number | undefined, error: unknown): void {
    this.#link.log.error("Message handler threw.", { type, ...errorFields(error) });
  }
}

/** The handlers of an exchange that this side opened: the machine reports answers for those alone. */
function asker(exchange: LinkExchange): ExchangeHandlers {
  return exchange.handlers as ExchangeHandlers;
}
