/**
 * The loopback link: messages that a node sends to its own id never leave the process.
 *
 * A leader sends to all members including itself, and a node may call a service that it serves.
 * This link has the ordering, flow control and limits of a real one, so higher layers need no
 * special case.
 *
 * Events reach the other end in order, in a later microtask, so neither end is re-entered from its
 * own call. The link periodically yields to the event loop, so that endless local traffic does not
 * starve other work. No policy applies, because policies govern only what other nodes send.
 */
import {
  type MessageFields,
  noFields,
  type Priority,
  type ResetCode,
} from "@mycnet/protocols/frame";
import type { NodeDescription } from "@mycnet/protocols/identity";
import { defaultLimits } from "@mycnet/protocols/link";
import {
  minProtocolVersion,
  negotiate,
  type NegotiatedProfile,
  protocolVersion,
} from "@mycnet/protocols/negotiation";
import {
  type CallGate,
  copyOf,
  errorFields,
  type Exchange,
  type ExchangeHandlers,
  type Host,
  type IncomingExchange,
  type IncomingHandlers,
  type LinkInfo,
  type MessageHandler,
  MycnetError,
  type PeerLink,
  sequencedMessages,
} from "../../../core/mod.ts";
import { IntrusiveSet, type IntrusiveSetMember } from "../../shared/collections/intrusive_set.ts";
import type { NodePeersSetup } from "./config.ts";
import { LinkGates } from "./links/link_gates.ts";

const { outputHighWaterBytes, maxOutputBytes, streamWindowBytes } = defaultLimits;
/** The limit on in-flight requests. Their handlers have lower limits of their own. */
const maxExchanges = 65_536;
/** The fixed cost charged per queued message. */
const messageBytes = 64;
/** The number of microtask passes after which the link yields to the event loop. */
const passesInARow = 1000;
/**
 * A ping of the gates takes as long as this many reads of a socket. A peer's calls arrive one read per
 * turn of the event loop, so local calls would crowd them out, and replication too, by making turns long.
 */
const readsPerPing = 8;
/** Nothing waits to be written. */
const emptyLane = { position: 0, taken: 0 };

interface SelfLinkSetup {
  readonly host: Pick<Host, "log" | "barrier" | "wallTime" | "now" | "after">;
  readonly self: NodeDescription;
  /** The profile that two nodes like this one would negotiate. */
  readonly profile: NegotiatedProfile;
  /** The handlers by frame type, looked up for each message. */
  readonly handlers: ReadonlyMap<number, MessageHandler>;
  /** Receives acknowledgements. */
  ack(link: PeerLink, payload: Uint8Array): void;
}

/** The settings from which the loopback link gets its profile. */
type ProfileSettings = Pick<NodePeersSetup, "self" | "capabilities" | "profiles">;

/** Creates the loopback link, whose profile follows reloads. */
export function selfLink(
  setup: ProfileSettings & Pick<NodePeersSetup, "host">,
  handlers: SelfLinkSetup["handlers"],
  ack: SelfLinkSetup["ack"],
): SelfLink {
  const { host, self } = setup;
  let overrides = setup.profiles;
  let profile = ownProfile(setup);
  return new SelfLink({
    host,
    self,
    get profile() {
      if (overrides !== setup.profiles) profile = ownProfile(setup);
      overrides = setup.profiles;
      return profile;
    },
    handlers,
    ack,
  });
}

/** Returns the profile that two nodes like this one would negotiate. */
function ownProfile({ self, capabilities, profiles }: ProfileSettings): SelfLinkSetup["profile"] {
  const hello = {
    version: protocolVersion,
    minVersion: minProtocolVersion,
    node: self,
    addresses: [],
    capabilities: { ...capabilities, compressions: ["none"] },
    limits: defaultLimits,
    profiles,
    slot: 0,
    nonce: new Uint8Array(16),
  };
  // No byte leaves the process, which satisfies any encryption requirement.
  const outcome = negotiate(hello, hello, "high");
  if (!outcome.ok) throw new MycnetError("internal", outcome.message);
  return outcome.profile;
}

/** An in-process link from a node to itself, with the ordering and flow control of a real link. */
export class SelfLink implements PeerLink {
  readonly id = "self";
  readonly crowded = false;
  /** Tags are for policy decisions, which do not apply to this link. */
  readonly tags = {};
  readonly #setup: SelfLinkSetup;
  readonly #since: number;
  readonly #gates: LinkGates;
  readonly #exchanges = new IntrusiveSet<End>();
  /** The queued callbacks. One pass runs all of them. */
  #due: (() => void)[] = [];
  #dueBytes = 0;
  #passes = 0;
  #closed = false;
  readonly #pass = () => {
    const due = this.#due;
    this.#due = [];
    this.#dueBytes = 0;
    for (const run of due) run();
  };

  constructor(setup: SelfLinkSetup) {
    this.#setup = setup;
    this.#since = setup.host.wallTime();
    this.#gates = new LinkGates(setup.host, {
      lane: () => emptyLane,
      isFull: () => false,
      isUsable: () => this.usable,
      // With no network in between, all of a delay is this process's own.
      busyMs: () => Infinity,
      exchanges: () => this.#exchanges.size,
      ping: (id) => void this.#ping(id),
    }, 0);
  }

  gate(priority: Priority): CallGate {
    return this.#gates.forCalls(priority);
  }

  async #ping(id: number): Promise<void> {
    // The runtime polls the sockets before each timer. Barriers would keep it from doing so.
    for (let read = 0; read < readsPerPing; read++) {
      await new Promise<void>((resolve) => this.#setup.host.after(0, resolve));
    }
    this.#gates.answered(id, 0);
  }

  get peer(): NodeDescription {
    return this.#setup.self;
  }

  get usable(): boolean {
    return !this.#closed;
  }

  get full(): boolean {
    return this.#dueBytes >= outputHighWaterBytes;
  }

  get info(): LinkInfo {
    return {
      id: this.id,
      transport: "self",
      localAddress: "self",
      remoteAddress: "self",
      direction: "dialled",
      state: this.#closed ? "closed" : "up",
      health: "healthy",
      roundTripMs: 0,
      profile: this.#setup.profile,
      since: this.#since,
      bytesSent: 0,
      bytesReceived: 0,
      messagesSent: 0,
      messagesReceived: 0,
      exchanges: this.#exchanges.size,
    };
  }

  send(type: number, fields: MessageFields, body: Uint8Array, given = false): boolean {
    this.#check(body);
    const own = given ? body : copyOf(body);
    const handledAs = fields.sequence === undefined ? type : sequencedMessages;
    this.later(() => {
      try {
        this.#setup.handlers.get(handledAs)?.message?.(this, fields, own, type);
      } catch (error) {
        this.threw(error);
      }
    }, own.length);
    return !this.full;
  }

  open(
    type: number,
    fields: MessageFields,
    body: Uint8Array,
    upload: boolean,
    handlers: ExchangeHandlers,
  ): Exchange {
    this.#check(body);
    if (this.#exchanges.size >= maxExchanges) {
      const message = `${maxExchanges} requests from this node to itself are already in flight`;
      throw new MycnetError("overloaded", message);
    }
    const near = new End(this, handlers);
    const far = near.other = new End(this, undefined, near);
    this.#exchanges.add(near);
    const own = copyOf(body);
    this.later(() => {
      if (!near.over) this.#request(far, type, fields, own, upload);
    }, own.length);
    return near;
  }

  writable(): Promise<void> {
    return this.full ? new Promise((resolve) => this.later(resolve)) : Promise.resolve();
  }

  ack(payload: Uint8Array): void {
    this.later(() => this.#setup.ack(this, payload));
  }

  /** Does nothing: this link is never replaced. */
  drain(): Promise<void> {
    return Promise.resolve();
  }

  /** Ends all open exchanges, and rejects further messages. */
  close(message: string): void {
    this.#closed = true;
    this.#gates[Symbol.dispose]();
    const reason = { code: "link_lost", message, sent: true } as const;
    for (const near of this.#exchanges) {
      near.finish((it) => it.closed(reason));
      near.other.finish((it) => it.closed(reason));
    }
  }

  /** Runs a callback in a later microtask, in FIFO order. The callback must not throw. */
  later(run: () => void, bytes = 0): void {
    this.#dueBytes += bytes + messageBytes;
    if (this.#due.push(run) > 1) return;
    if (++this.#passes % passesInARow !== 0) queueMicrotask(this.#pass);
    else void this.#setup.host.barrier().then(this.#pass);
  }

  /** Removes an exchange that has ended. */
  ended(end: End): void {
    this.#exchanges.delete(end);
  }

  /** Logs a handler's exception. */
  threw(error: unknown): void {
    const { host, self } = this.#setup;
    host.log.error("Message handler threw.", { node: self.id, ...errorFields(error) });
  }

  #request(
    far: End,
    type: number,
    fields: MessageFields,
    body: Uint8Array,
    upload: boolean,
  ): void {
    const handler = this.#setup.handlers.get(type);
    if (handler?.request === undefined) {
      return far.reset("unhandled", `this node has no handler for requests of type ${type}`);
    }
    try {
      far.handlers = handler.request(far, fields, body, upload);
      if (far.handlers !== undefined || far.over) return;
      throw new Error("the handler neither responded nor returned exchange handlers");
    } catch (error) {
      far.failed(error);
    }
  }

  #check({ length }: Uint8Array): void {
    if (this.#closed) throw new MycnetError("unavailable", "this node is stopping or reloading");
    if (this.#dueBytes + length <= maxOutputBytes) return;
    throw new MycnetError("overloaded", "this node has too much data queued for itself");
  }
}

type Handlers = ExchangeHandlers | IncomingHandlers;

/** One end of a loopback exchange, with its send credit and its handlers. */
class End implements IncomingExchange, IntrusiveSetMember {
  setIndex = -1;
  /** True once it was answered, reset, or lost. */
  over = false;
  handlers: Handlers | undefined;
  other: End;
  readonly link: SelfLink;
  #credit = streamWindowBytes;
  #wanting = false;

  constructor(link: SelfLink, handlers: Handlers | undefined, other?: End) {
    this.link = link;
    this.handlers = handlers;
    this.other = other ?? this;
  }

  item(body: Uint8Array, given = false): boolean {
    if (this.over) return false;
    if (this.#credit <= 0) {
      throw new MycnetError(
        "overloaded",
        "the exchange has no flow control credit: wait until it is writable",
      );
    }
    const own = given ? body : copyOf(body);
    this.#credit -= costOf(own.length);
    this.#wanting = this.#credit <= 0;
    this.link.later(() => this.other.#notify((it) => it.item(own)));
    return !this.#wanting;
  }

  end(): void {
    if (!this.over) this.link.later(() => this.other.#notify((it) => it.end()));
  }

  grant(bytes: number): void {
    if (!this.over) this.link.later(() => this.other.#refill(costOf(bytes)));
  }

  widen(bytes: number): void {
    if (!this.over) this.link.later(() => this.other.#refill(bytes));
  }

  accept(): void {
    if (this.over) return;
    this.link.later(() => this.other.#notify((it) => (it as ExchangeHandlers).accepted?.()));
  }

  respond(body: Uint8Array, fields: MessageFields = noFields): boolean {
    if (this.over) return true;
    const own = copyOf(body);
    this.#end((it) => (it as ExchangeHandlers).response(fields, own));
    return !this.link.full;
  }

  fail(body: Uint8Array, fields: MessageFields = noFields): void {
    if (this.over) return;
    const own = copyOf(body);
    this.#end((it) => (it as ExchangeHandlers).failure(fields, own));
  }

  reset(code: ResetCode, message = ""): void {
    this.#end((it) => it.closed({ code, message, sent: true }));
  }

  /**
   * Ends this side because the other side or the link has ended, and runs `last` on its handlers.
   */
  finish(last: (handlers: Handlers) => void): void {
    if (this.over) return;
    this.over = true;
    this.link.ended(this);
    try {
      if (this.handlers !== undefined) last(this.handlers);
    } catch (error) {
      this.link.threw(error);
    }
  }

  /** Logs a handler's exception and resets the exchange. */
  failed(error: unknown): void {
    this.link.threw(error);
    this.reset("internal", "the handler failed; see its node's log");
  }

  /** Ends this side, and notifies the other side with `last`. */
  #end(last: (handlers: Handlers) => void): void {
    if (this.over) return;
    this.over = true;
    this.link.ended(this);
    this.link.later(() => this.other.finish(last));
  }

  #notify(what: (handlers: Handlers) => void): void {
    if (this.over || this.handlers === undefined) return;
    try {
      what(this.handlers);
    } catch (error) {
      this.failed(error);
    }
  }

  #refill(bytes: number): void {
    this.#credit += bytes;
    if (!this.#wanting || this.#credit <= 0) return;
    this.#wanting = false;
    this.#notify((it) => it.writable());
  }
}

/** The credit that an item uses. An empty item counts as one byte. */
const costOf = (bytes: number): number => Math.max(1, bytes);
