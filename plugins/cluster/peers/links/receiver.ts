/** Dispatches the events of a link's state machine to message handlers and exchanges. */
import { messageClassOf, type MessageFields, type ResetCode } from "@mycnet/protocols/frame";
import type { NodeDescription } from "@mycnet/protocols/identity";
import type { LinkCloseReason, LinkHandler } from "@mycnet/protocols/link";
import type { Hello, NegotiatedProfile } from "@mycnet/protocols/negotiation";
import {
  errorFields,
  type ExchangeHandlers,
  type HealthStatus,
  type Logger,
  type MessageHandler,
  type Policy,
  sequencedMessages,
} from "../../../../core/mod.ts";
import type { LatencyMeter } from "../../../shared/network/latency.ts";
import { declineGossip } from "../../../shared/network/no_gossip.ts";
import { checkFrame } from "../../../shared/node/actors.ts";
import { isGossip } from "./background.ts";
import { type ExchangeLink, LinkExchange } from "./exchange.ts";

/** The slot of private links. A node may have many, and they are not in the peer table. */
export const privateSlot = 63;

export interface ReceiverSetup {
  /** The handlers by frame type, looked up for each message. */
  readonly handlers: ReadonlyMap<number, MessageHandler>;
  /** Decides which messages the peer may send. */
  readonly policy: Policy;
  /** Records request latency for all links of the node. */
  readonly latency: LatencyMeter;
}

/** The part of a link that its receiver uses. */
interface ReceivingLink extends ExchangeLink {
  readonly slot: number;
  readonly heardAtMs: number;
  readonly log: Logger;
  gossipMessages: number;
  cameUp(hello: Hello): void;
  adapted(profile: NegotiatedProfile): void;
  acked(payload: Uint8Array): void;
  healthChanged(): void;
  checked(tookMs: number | undefined): void;
  callsRead(id: number, busyMs: number): void;
  parting(code: string, message: string): void;
  down(reason: LinkCloseReason): void;
  destroy(message: string): Promise<void>;
}

type EndReason = Parameters<ExchangeHandlers["closed"]>[0];

/**
 * Policy decisions are cached for message classes below this number. No higher class is handled
 * here.
 */
const maxClass = 31;

/**
 * Dispatches the events of one link's machine.
 *
 * An exchange is notified of its end exactly once. If it is lost with the link, it also learns
 * whether any of its bytes may have been sent. A handler's exception causes only a log line and a
 * reset. The machine bounds the number of exchanges in each direction (`maxExchanges`,
 * `maxStreams`).
 */
export class Receiver implements LinkHandler<LinkExchange> {
  /** The number of requests and responses since the link last reset it. */
  calls = 0;
  readonly #link: ReceivingLink;
  readonly #handlers: ReadonlyMap<number, MessageHandler>;
  readonly #policy: Policy;
  readonly #latency: LatencyMeter;
  /** The request whose handler is running. The machine does not have its object yet. */
  #serving: LinkExchange | undefined;
  /** Set if that request ended while its handler was running. */
  #servingEnded: EndReason | undefined;
  // Every message needs a policy decision, so decisions are cached until the policy changes: one
  // bit per admitted class.
  #admitted = 0;
  #policyRevision = -1;
  // Responses in this read whose latency is not recorded yet. Nearly all share one type and request
  // time, so they are recorded together.
  #answers = 0;
  #answersType = 0;
  #answersAskedMs = 0;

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
    if (isGossip(type)) this.#link.gossipMessages++;
    try {
      const sequenced = fields.sequence !== undefined;
      const refusal = sequenced ? undefined : this.#refusal(type, fields.route);
      const handler = this.#handlers.get(sequenced ? sequencedMessages : type);
      if (refusal === undefined && handler?.message !== undefined) {
        handler.message(this.#link, fields, body, type);
      } else if (this.#link.slot === privateSlot) {
        // A private link's owner counts messages, and would mistake the next one for this one.
        void this.#link.destroy(refusal ?? `this node has no handler for messages of type ${type}`);
      } else if (refusal === undefined) {
        declineGossip(this.#link, type, fields);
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
    this.calls++;
    if (isGossip(type)) this.#link.gossipMessages += 2;
    const exchange = new LinkExchange(this.#link);
    exchange.stream = stream;
    const refusal = this.#refusal(type, fields.route);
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
      // Most requests have been answered by now, and need no further events.
      if (exchange.over) return undefined;
      if (exchange.handlers === undefined) {
        throw new Error("the handler neither responded nor returned exchange handlers");
      }
      exchange.request = { type, route: fields.route };
      return exchange;
    } catch (error) {
      this.#handlerThrew(type, error);
      exchange.reset("internal", "the handler failed; see the serving node's log");
      return undefined;
    } finally {
      this.#serving = undefined;
    }
  }

  // The try/catch is repeated in each method, because a shared helper would allocate a closure per
  // message.

  response(
    _stream: number,
    fields: MessageFields,
    body: Uint8Array,
    exchange: LinkExchange,
  ): void {
    this.#answered(exchange);
    try {
      requesterHandlers(exchange).response(fields, body);
    } catch (error) {
      this.#threw(exchange, error);
    }
  }

  failure(_stream: number, fields: MessageFields, body: Uint8Array, exchange: LinkExchange): void {
    this.#answered(exchange);
    try {
      requesterHandlers(exchange).failure(fields, body);
    } catch (error) {
      this.#threw(exchange, error);
    }
  }

  item(_stream: number, body: Uint8Array, exchange: LinkExchange): void {
    try {
      exchange.askedMs = -1; // A stream's duration is not a latency.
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
      requesterHandlers(exchange).accepted?.();
    } catch (error) {
      this.#threw(exchange, error);
    }
  }

  /**
   * @param exchange Undefined for the request whose handler is running. The same applies to `lost`.
   */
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
        if (!exchange.over) requesterHandlers(exchange).silent?.();
      } catch (error) {
        this.#threw(exchange, error);
      }
    }
  }

  checked(tookMs: number | undefined): void {
    this.#link.checked(tookMs);
  }

  callsRead(id: number, busyMs: number): void {
    this.#link.callsRead(id, busyMs);
  }

  goodbye(code: string, message: string): void {
    this.#link.parting(code, message);
  }

  closed(reason: LinkCloseReason): void {
    this.#link.down(reason);
  }

  /** Records the latency of the responses in the read that has just been processed. */
  tellAnswers(): void {
    if (this.#answers === 0) return;
    // Both times are cached, per turn and per read. Reading the clock per response would cost more.
    const { heardAtMs } = this.#link;
    const tookMs = heardAtMs - this.#answersAskedMs;
    this.#latency.record(this.#answersType, tookMs, heardAtMs, this.#answers);
    this.calls += this.#answers;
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

  /** Ends the peer's open requests that the policy no longer allows, such as tunnels and uploads. */
  reapplyPolicy(): void {
    for (const exchange of this.#link.streams.served()) {
      const { over, request } = exchange;
      const message = over || !request ? undefined : this.#refusal(request.type, request.route);
      if (message === undefined) continue;
      exchange.reset("permission_denied", message);
      this.#closed(exchange, { code: "permission_denied", message, sent: true });
    }
  }

  /** Returns why the policy denies a message, or undefined if it allows it. */
  #refusal(type: number, route: string | undefined): string | undefined {
    const policy = this.#policy;
    if (this.#policyRevision !== policy.revision) {
      this.#policyRevision = policy.revision;
      this.#admitted = 0;
    }
    const index = type >> 8;
    const bit = index < maxClass ? 1 << index : 0;
    if ((this.#admitted & bit) !== 0) return undefined;
    const { peer } = this.#link;
    const isClassAllowed = !policy.isConfined(peer) &&
      policy.refusal(peer, "send", messageClassOf(type) ?? "unknown") === undefined;
    if (!isClassAllowed) return checkFrame(policy, peer, type, route);
    this.#admitted |= bit;
    return undefined;
  }

  /**
   * @param exchange Undefined for the request whose handler is running, which is notified
   * afterwards.
   */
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

/**
 * Returns the handlers of an exchange that this side opened. The machine reports responses only for
 * those.
 */
function requesterHandlers(exchange: LinkExchange): ExchangeHandlers {
  return exchange.handlers as ExchangeHandlers;
}
