/**
 * Acknowledged message delivery that survives the loss of links.
 *
 * ```text
 * send -> OutgoingPeer (one per node) -> channel -> window -> the ordered link
 * link -> IncomingMessages -> channel -> the messenger's handlers -> acknowledgement
 * ```
 *
 * This file connects the sending and the receiving side. It passes link events and `link.ack`
 * notices to them, opens the database when the first guaranteed message needs it, and bounds the
 * outbox. The `Delivery` contract states the guarantees, and protocols/delivery implements them.
 */
import { decodeNotices, lanes, Senders } from "@mycnet/protocols/delivery";
import { messageTypeName, type Priority } from "@mycnet/protocols/frame";
import { isNodeId, type NodeType } from "@mycnet/protocols/identity";
import {
  abortedError,
  type AcknowledgedLevel,
  type ArrivedMessage,
  CachedClock,
  copyOf,
  type Databases,
  type DeadLetter,
  type DeliveredFields,
  type Delivery,
  type HealthReport,
  type Host,
  linkDown,
  linkUp,
  maxGuaranteedBytes,
  memberEvent,
  type MemberStates,
  type MessageVerdict,
  MycnetError,
  parseDuration,
  type PeerLink,
  type Peers,
  type Policy,
  type RetriedLetter,
  type SendOptions,
  sequencedMessages,
  textOf,
  type Timer,
  type WaitingMessages,
} from "../../../../core/mod.ts";
import { takesAtOnce } from "../../../shared/network/link_room.ts";
import { checkFrame } from "../../../shared/node/actors.ts";
import { isAwaitedWork } from "../../../shared/calls/awaited_work.ts";
import type { GuaranteedOptions } from "../../../shared/calls/guaranteed.ts";
import type { Suspects } from "../../../shared/calls/suspects.ts";
import { BroadcastRecipients } from "./broadcast_recipients.ts";
import { clientAbsenceMs, markBroadcast, sweepMarks } from "./client_broadcasts.ts";
import { Counters, type DeliveryConfig, fileName } from "./config.ts";
import { DeadLetters } from "./dead_letters.ts";
import { IncomingMessages, laneIndex } from "./incoming_messages.ts";
import { OutgoingPeer } from "./outgoing.ts";
import {
  DurableChannel,
  listen,
  type NewMessage,
  type OutgoingMessage,
} from "./outgoing_channel.ts";
import { DeliveryStore } from "./store.ts";
import { OutboxCapacity, UnknownNodeWaiters } from "./waiting.ts";

/** How often the outbox is checked for messages older than `maxAge`. */
const expiryMs = 60_000;
/** How often a draining node checks whether all of its messages are delivered. */
const pollIntervalMs = 20;
/** The maximum number of nodes listed in a health reason. */
const maxListedNodes = 3;
/** The delay before another attempt to open the database. */
const reopenMs = 10_000;
/** Above this number of destinations, the state of idle ones is dropped. */
const maxOutgoing = 4096;
/**
 * The bytes that may wait for full names. They are all sent when a report lapses, and must then fit
 * into the rest of the receiver's share, or they would hold up other names.
 */
const maxFullNameBytes = 1024 * 1024;

interface DeliverySetup {
  readonly host: Host;
  /** The id of this node. */
  readonly self: string;
  /** The type of this node. */
  readonly type?: NodeType;
  /** True if this node's disk may not outlive its process. Default false. */
  readonly ephemeral?: boolean;
  readonly peers: Peers;
  /** What gossip knows of other nodes. Default: nothing. */
  readonly states?: Iterable<MemberStates>;
  readonly databases: Databases;
  /** Decides which messages other nodes may send. */
  readonly policy: Policy;
  readonly suspects: Suspects;
  readonly config: DeliveryConfig;
  /** Deduplication state, kept across plugin reloads within one process run. Default: empty. */
  readonly senders?: Senders;
}

/** The guaranteed messages in one channel. Times are monotonic, in ms. */
interface Backlog {
  readonly node: string;
  readonly messages: number;
  /** When the oldest was sent. */
  readonly oldestMs: number;
  /** Since when the oldest has been first in line. */
  readonly progressMs: number;
}

/** Creates empty deduplication state. `IncomingMessages` sets its limits. */
export function newSenders(): Senders {
  return new Senders(() => 0, () => true);
}

/** Implements the `Delivery` contract for one node. */
export class NodeDelivery implements Delivery, Disposable {
  readonly #setup: DeliverySetup;
  readonly #counters: Counters = new Counters();
  readonly #outgoing = new Map<string, OutgoingPeer>();
  readonly #incoming: IncomingMessages;
  readonly #outboxCapacity: OutboxCapacity;
  /** The senders that wait for a full name. A destination is a node and a name, as JSON. */
  readonly #nameWaiters = new OutboxCapacity({ waitingBytes: maxFullNameBytes });
  readonly #unknownNodes: UnknownNodeWaiters;
  readonly #stop = new AbortController();
  readonly #registrations = new DisposableStack();
  #receiver: ((message: ArrivedMessage) => MessageVerdict) | undefined;
  #store: DeliveryStore | undefined;
  /** The error from the last attempt to open the database. */
  #storeError: MycnetError | undefined;
  /** Schedules the next attempt to open the database. */
  #reopen: Timer | undefined;
  #dead: DeadLetters | undefined;
  readonly #recipients: BroadcastRecipients;
  #expiry: Timer | undefined;
  readonly #countFailure = () => void this.#counters.failed++;
  readonly #clock: CachedClock;

  /** Resumes sending the messages that an earlier process run left in the outbox. */
  constructor(setup: DeliverySetup) {
    this.#setup = setup;
    const { host, peers, config, databases } = setup;
    this.#clock = new CachedClock(host);
    this.#outboxCapacity = new OutboxCapacity(config);
    this.#unknownNodes = new UnknownNodeWaiters(host, peers, this.#stop.signal);
    this.#incoming = new IncomingMessages({
      host,
      peers,
      config,
      counters: this.#counters,
      suspects: setup.suspects,
      senders: setup.senders ?? newSenders(),
      store: () => this.#openStore(),
      dead: () => this.#dead!,
      receive: (message) => this.#receive(message),
    });
    const use = this.#registrations;
    use.use(peers.acks((link, payload) => this.#receiveNotices(link, payload)));
    use.use(peers.handle(sequencedMessages, {
      message: (link, fields, body, type) => this.#incoming.message(link, fields, body, type),
    }));
    use.use(host.on(linkUp, ({ peer }) => this.#outgoing.get(peer.id)?.linkUp()));
    use.use(host.on(memberEvent, ({ type, member }) => {
      if (type === "joined" || type === "recovered") this.#outgoing.get(member.id)?.peerRecovered();
    }));
    this.#recipients = use.use(
      new BroadcastRecipients({
        host,
        peers,
        self: { id: setup.self, type: setup.type },
        states: setup.states ?? [],
        openStore: () => this.#openStore(),
      }),
    );
    use.use(host.on(linkDown, ({ link }) => this.#linkDown(link)));
    if (databases.exists(fileName)) this.#openStore();
  }

  send(
    node: string,
    level: AcknowledgedLevel,
    type: number,
    fields: DeliveredFields,
    body: Uint8Array,
    options: SendOptions,
  ): Promise<void> {
    if (this.#stop.signal.aborted) return this.#refuse(this.#stop.signal.reason);
    if (options.signal?.aborted) return this.#refuse(abortedError(options.signal));
    const index = laneIndex(options.priority ?? undefined);
    if (level === "guaranteed") {
      const ttl = options.ttl === undefined ? undefined : parseDuration(options.ttl, "ttl");
      // Copy the body: the sender may reuse its buffer at once.
      const message = { type, fields, body: copyOf(body), ttl, sinceMs: this.#setup.host.now() };
      const marked = isAwaitedWork() ? { ...options, isAwaited: true } : options;
      const kept = this.#sendGuaranteed(node, index, message, marked);
      kept.catch(this.#countFailure);
      return kept;
    }
    const endMs = options.ttl === undefined || options.ttl === Infinity
      ? undefined
      : this.#setup.host.now() + parseDuration(options.ttl, "ttl");
    const peer = this.#peer(node);
    const channel = peer.volatile(index);
    const refused = options.wait === false
      ? channel.full(body.length) || this.#isLinkFull(node, channel.priority)
      : !channel.mayWait(body.length);
    if (refused) {
      return this.#refuse(
        new MycnetError("overloaded", `too many messages are waiting for node "${node}"`),
      );
    }
    return new Promise((resolve, reject) => {
      const message: OutgoingMessage = {
        type,
        fields,
        body,
        endMs,
        redelivered: false,
        resolve,
        reject,
        unlisten: undefined,
      };
      if (options.signal) listen(options.signal, channel, message, this.#counters);
      channel.offer(message);
      peer.send(channel);
    });
  }

  #isLinkFull(node: string, priority: Priority): boolean {
    const link = this.#setup.peers.link(node);
    return link !== undefined && !takesAtOnce(link, priority);
  }

  receive(receiver: (message: ArrivedMessage) => MessageVerdict): Disposable {
    if (this.#receiver !== undefined) {
      throw new MycnetError(
        "duplicate_handler",
        "a receiver for acknowledged messages is already registered",
      );
    }
    this.#receiver = receiver;
    this.#incoming.retry();
    return {
      [Symbol.dispose]: () => {
        if (this.#receiver === receiver) this.#receiver = undefined;
      },
    };
  }

  retryUnhandled(): void {
    this.#dead?.retryUnhandled();
    this.#incoming.retry();
  }

  /** See `DeliveryWithRecords`. */
  hasDeparted(node: string): boolean {
    return this.#recipients.hasDeparted(node);
  }

  /** See `DeliveryWithRecords`. */
  rememberServers(nodes: Iterable<string>, ephemeral: ReadonlySet<string>): Iterable<string> {
    return this.#recipients.remember(nodes, ephemeral);
  }

  drop(node: string): Promise<number> {
    this.#recipients.forget(node);
    const count = this.#outgoing.get(node)?.drop() ?? 0;
    const problem = this.#store?.problem;
    if (count > 0 || problem === undefined) return Promise.resolve(count);
    return Promise.reject(problem);
  }

  deadLetters(limit: number): { count: number; letters: readonly DeadLetter[] } {
    return { count: this.#dead?.count ?? 0, letters: this.#dead?.list(limit) ?? [] };
  }

  async retryDead(ids: readonly number[] = this.#dead?.ids() ?? []): Promise<RetriedLetter[]> {
    const results: RetriedLetter[] = [];
    for (const id of ids) results.push(await this.#theDead().retry(id));
    return results;
  }

  async deleteDead(ids: readonly number[] = this.#dead?.ids() ?? []): Promise<number> {
    let count = 0;
    for (const id of ids) if (await this.#theDead().delete(id)) count++;
    return count;
  }

  waiting(): readonly WaitingMessages[] {
    return [...this.#outgoing].flatMap(([node, { channels }]) =>
      channels.map((channel): WaitingMessages => ({
        node,
        level: channel.space === "durable" ? "guaranteed" : "high",
        priority: channel.priority,
        messages: channel.size,
        ...(channel instanceof DurableChannel && channel.since !== undefined
          ? { since: channel.since }
          : {}),
      })).filter(({ messages }) => messages > 0)
    );
  }

  /** Lists the guaranteed messages that wait, for each recipient and priority. */
  backlogs(): Backlog[] {
    return [...this.#outgoing].flatMap(([node, { channels }]) =>
      channels.filter((it) => it instanceof DurableChannel).filter((it) => it.size > 0).map(
        (it) => {
          const oldestMs = it.window.first?.sinceMs ?? -Infinity; // It is not loaded yet.
          const progressMs = Math.max(oldestMs, it.acknowledgedMs);
          return { node, messages: it.size, oldestMs, progressMs };
        },
      )
    );
  }

  async delivered(limitMs: number): Promise<void> {
    const { host, peers } = this.#setup;
    const untilMs = host.now() + limitMs;
    const isLinked = ({ node }: WaitingMessages) => peers.link(node)?.usable === true;
    while (this.waiting().some(isLinked) && host.now() < untilMs) await host.sleep(pollIntervalMs);
  }

  /** The number of guaranteed messages that were received and are not handled yet. */
  get held(): number {
    return this.#incoming.held;
  }

  /** Returns the counters and the queue sizes. */
  metrics(): Readonly<Record<string, number>> {
    let inFlight = 0;
    for (const { channels } of this.#outgoing.values()) {
      for (const { window } of channels) inFlight += window.unacknowledged;
    }
    return {
      ...this.#counters.metrics(),
      dead_letters: this.#dead?.count ?? 0,
      messages_in_flight: inFlight,
      outbox_messages: this.#store?.rows.total ?? 0,
      outbox_bytes: this.#store?.bytes.total ?? 0,
    };
  }

  /**
   * Reports degraded if the database is unusable, messages are pending for long, or there are dead
   * letters.
   */
  health(): HealthReport {
    const { host, config: { slowAfter } } = this.#setup;
    const problem = this.#storeError ?? this.#store?.problem;
    const slowTo = [...this.#outgoing].filter(([node, { since }]) =>
      since <= host.wallTime() - slowAfter && !this.#recipients.ephemeral.isAwaited(node)
    ).map(([id]) => id);
    const slowFrom = this.#incoming.slow(host.now() - slowAfter);
    const dead = this.#dead?.count ?? 0;
    const reasons = [
      problem?.message,
      slowTo.length > 0 && `guaranteed messages to ${named(slowTo)} are still pending`,
      slowFrom.length > 0 && `guaranteed messages from ${named(slowFrom)} are not being handled`,
      dead > 0 && `${dead} guaranteed message${dead === 1 ? " was" : "s were"} dead-lettered`,
    ].filter((it) => typeof it === "string");
    if (reasons.length === 0) {
      const reason = this.#store?.unfinishedRewrite;
      return reason ? { status: "degraded", reason, allowsDeploy: true } : { status: "healthy" };
    }
    const help = reasons.length > (problem === undefined ? 0 : 1) ? "; see `mycnet outbox`" : "";
    const reason = reasons.join("; ") + help;
    const isOfThisNode = problem !== undefined || slowFrom.length > 0;
    return { status: "degraded", reason, ...!isOfThisNode && { allowsDeploy: true } };
  }

  /**
   * Fails pending messages that are not guaranteed, acknowledges handled ones, and closes the
   * database.
   */
  [Symbol.dispose](): void {
    const closed = new MycnetError("closed", "this node is stopping or reloading");
    this.#registrations.dispose();
    // Commit and acknowledge handled messages before the links close.
    this.#store?.flush();
    this.#incoming[Symbol.dispose]();
    this.#stop.abort(closed);
    this.#reopen?.[Symbol.dispose]();
    this.#expiry?.[Symbol.dispose]();
    this.#outboxCapacity.close(closed);
    this.#nameWaiters.close(closed);
    for (const peer of this.#outgoing.values()) peer.close(closed);
    this.#outgoing.clear();
    this.#store?.[Symbol.dispose]();
    this.#store = undefined;
  }

  #sendGuaranteed(
    node: string,
    index: number,
    message: NewMessage,
    options: GuaranteedOptions,
  ): Promise<void> {
    const { length } = message.body;
    const problem = this.#whyNot(node, length);
    if (problem !== undefined) return Promise.reject(problem);
    const store = this.#store!;
    if (options.toUnknown !== true) {
      const heard = this.#unknownNodes.of(node, store);
      if (heard !== undefined) {
        return heard.then(() => this.#sendGuaranteed(node, index, message, options));
      }
    }
    if (options.signal?.aborted) return Promise.reject(abortedError(options.signal));
    // A report may have lapsed, and the senders that waited for it go first.
    this.#resumeNames();
    const refusal = this.#outgoing.get(node)?.fullNames.refusal(message);
    if (refusal === undefined) return this.#admit(store, node, index, message, options);
    if (options.wait === false || !this.#nameWaiters.mayWait(length)) {
      return Promise.reject(refusal);
    }
    return this.#nameWaiters.wait(
      JSON.stringify([node, messageTypeName(message.type, message.fields.route)]),
      length,
      options.signal,
      () => this.#admit(store, node, index, message, options),
    );
  }

  /** Resumes the senders whose names are no longer full. */
  #resumeNames(): void {
    this.#nameWaiters.resume((destination) => {
      const [node, name] = JSON.parse(destination);
      return this.#outgoing.get(node)?.fullNames.has(name) !== true;
    });
  }

  /** Writes a message into the outbox as soon as that has space. */
  #admit(
    store: DeliveryStore,
    node: string,
    index: number,
    message: NewMessage,
    options: GuaranteedOptions,
  ): Promise<void> {
    const { length } = message.body;
    const refusal = options.priority === "critical" ? undefined : store.takeSpace(length);
    if (refusal !== undefined) return Promise.reject(refusal);
    if (!this.#outboxCapacity.has(store, node, length)) {
      if (options.wait === false || !this.#outboxCapacity.mayWait(length)) {
        const waiting = `${store.rows.of(node)} messages (${store.bytes.of(node)} bytes)`;
        const why = `the outbox is full for node "${node}": ${waiting} are pending`;
        return Promise.reject(new MycnetError("overloaded", why));
      }
      return this.#outboxCapacity.wait(
        node,
        length,
        options.signal,
        () => this.#write(store, node, index, message, options),
      );
    }
    return this.#write(store, node, index, message, options);
  }

  #receive(message: ArrivedMessage): MessageVerdict {
    const { policy, peers, self } = this.#setup;
    const { from, type, fields: { route } } = message;
    // The sender of a dead letter is read from disk, without its tags.
    const sender = "tags" in from ? from : peers.link(from.id)?.peer ?? from;
    const reason = from.id === self ? undefined : checkFrame(policy, sender, type, route);
    return reason === undefined ? this.#receiver?.(message) ?? "busy" : "refused";
  }

  #refuse(error: MycnetError): Promise<never> {
    this.#counters.failed++;
    return Promise.reject(error);
  }

  /** Writes a message into the outbox and sends it. Resolves when it can no longer be lost. */
  #write(
    store: DeliveryStore,
    node: string,
    index: number,
    message: NewMessage,
    options: GuaranteedOptions,
  ): Promise<void> {
    const { broadcastTo, signal, cause } = options;
    return new Promise((resolve, reject) => {
      const peer = this.#peer(node);
      const channel = peer.durable(index, store);
      const mayDeadlock = channel.size > 0 && this.#mayBeAwaited(node, options);
      const awaitsHandling = this.#awaitsHandling(node, options) && !mayDeadlock;
      const release = awaitsHandling ? cause?.holdAcknowledgement?.() : undefined;
      channel.append(message, (sequence, error) => {
        if (error !== undefined) {
          release?.();
          reject(error);
          return;
        }
        if (release !== undefined) channel.waiters.hold(sequence, release);
        const senderWaits = awaitsHandling && cause === undefined;
        resolve(senderWaits ? channel.waiters.wait(sequence, signal) : undefined);
        peer.sendSoon();
      });
      const mayVanish = broadcastTo === "client" || this.#recipients.ephemeral.has(node);
      if (broadcastTo !== undefined && mayVanish) markBroadcast(store, node, index);
    });
  }

  /** True if an earlier message to a node may wait for this one, which queues behind it. */
  #mayBeAwaited(node: string, { cause, isAwaited = false }: GuaranteedOptions): boolean {
    if (cause === undefined) return isAwaited;
    // Only ephemeral nodes hold acknowledgements back, so only they can form a circle.
    const isEphemeral = node === this.#setup.self || this.#setup.peers.link(node)?.peer.ephemeral ||
      this.#recipients.ephemeral.has(node);
    return cause.from.ephemeral === true && isEphemeral;
  }

  /** True if a send must wait for its receiver, because this node's disk promises nothing. */
  #awaitsHandling(node: string, { broadcastTo, resolvesWhenStored }: GuaranteedOptions): boolean {
    if (this.#setup.ephemeral !== true || resolvesWhenStored) return false;
    if (broadcastTo === undefined) return true;
    // A broadcast is not promised to a node that may never return.
    return broadcastTo === "server" && !this.#recipients.ephemeral.isAwaited(node);
  }

  /** Drops the broadcasts to the clients and ephemeral nodes that are gone. */
  #dropBroadcasts(store: DeliveryStore): void {
    const { ephemeral } = this.#recipients;
    try {
      for (const [node, peer] of this.#outgoing) {
        if (!ephemeral.has(node)) {
          if (peer.unlinkedForMs >= clientAbsenceMs) peer.dropBroadcasts(store);
          continue;
        }
        if (!ephemeral.isGone(node)) continue;
        peer.abandonWaiters();
        const messages = peer.dropBroadcasts(store);
        if (messages === 0) continue;
        const line = "Dropped the guaranteed broadcasts to an ephemeral node that is gone.";
        this.#setup.host.log.warn(line, { node, messages });
      }
      sweepMarks(store);
    } catch (error) {
      this.#setup.host.log.error("Failed to drop broadcasts", { error: textOf(error) });
    }
  }

  /**
   * Returns the reason why a guaranteed message cannot be accepted, other than a full outbox. Opens
   * the database.
   */
  #whyNot(node: string, bytes: number): MycnetError | undefined {
    if (this.#stop.signal.aborted) return this.#stop.signal.reason;
    if (!isNodeId(node)) {
      return new MycnetError("invalid_argument", `"${node}" is not a valid node id`);
    }
    if (bytes > maxGuaranteedBytes) {
      const why = `the guaranteed message has ${bytes} bytes; the limit is ${maxGuaranteedBytes}`;
      return new MycnetError("too_large", why);
    }
    const { unavailable } = this.#setup.databases;
    if (unavailable !== undefined) {
      return new MycnetError("unavailable", unavailable, {
        remedy: "Create the node's folder with `mycnet init`, or set plugins.databases.folder.",
      });
    }
    return this.#openStore() === undefined ? this.#storeError : undefined;
  }

  /**
   * Returns the database, or undefined if it cannot be opened. Each distinct error is logged once.
   */
  #openStore(): DeliveryStore | undefined {
    if (this.#store !== undefined || this.#reopen !== undefined) return this.#store;
    const { host, databases, config } = this.#setup;
    if (databases.unavailable !== undefined || this.#stop.signal.aborted) return undefined;
    try {
      const store = new DeliveryStore(
        databases,
        host,
        config.outbox,
        () => this.#outboxCapacity.made(store),
      );
      this.#store = store;
      this.#storeError = undefined;
      this.#dead = this.#deadLetters(store);
      this.#recipients.load(store);
      this.#expiry = host.every(expiryMs, () => {
        for (const peer of this.#outgoing.values()) peer.expire(this.#dead!);
        this.#recipients.review(
          config.maxAge,
          (node) => this.#outgoing.get(node)?.awaitsLink === true,
        );
        this.#dropBroadcasts(store);
        this.#dead!.expire();
        this.#resumeNames();
        store.noteClock();
      });
      this.#resume(store);
    } catch (error) {
      const { message, remedy } = error as MycnetError;
      if (message !== this.#storeError?.message) {
        host.log.error("Cannot send or receive guaranteed messages", { error: message, remedy });
      }
      this.#storeError = error as MycnetError;
      this.#reopen = host.after(reopenMs, () => {
        this.#reopen = undefined;
        this.#openStore();
      });
    }
    return this.#store;
  }

  #deadLetters(store: DeliveryStore): DeadLetters {
    const { host, config, suspects } = this.#setup;
    return new DeadLetters({
      host,
      store,
      suspects,
      config,
      counters: this.#counters,
      signal: this.#stop.signal,
      receive: (message) => this.#receive(message),
      reportRoom: (sender) => this.#incoming.reportRoom(sender),
      resumeChannels: () => this.#incoming.retry(),
      resend: ({ node, lane, type, fields, body, expiresAt }) => {
        const ttl = expiresAt === undefined ? undefined : expiresAt - store.clockMs;
        const message = { type, fields, body, ttl, sinceMs: host.now() };
        // The caller awaits the commit and sees any failure there.
        this.#write(store, node, lane, message, { resolvesWhenStored: true }).catch(() => {});
      },
    });
  }

  #theDead(): DeadLetters {
    if (this.#dead !== undefined) return this.#dead;
    throw this.#storeError ?? new MycnetError("not_found", "there are no dead letters");
  }

  /** Resumes the channels that have messages in the outbox. */
  #resume(store: DeliveryStore): void {
    for (const { node, lane, first, next } of store.pending()) {
      const peer = this.#peer(node);
      peer.durable(lane, store, first, next);
      peer.sendSoon();
    }
  }

  #peer(node: string): OutgoingPeer {
    let peer = this.#outgoing.get(node);
    if (peer !== undefined) return peer;
    if (this.#outgoing.size >= maxOutgoing) this.#dropIdle();
    const { host, peers, config } = this.#setup;
    peer = new OutgoingPeer({
      node,
      host,
      peers,
      config,
      counters: this.#counters,
      signal: this.#stop.signal,
      turnMs: () => this.#clock.now(),
    });
    this.#outgoing.set(node, peer);
    return peer;
  }

  #dropIdle(): void {
    for (const [node, peer] of this.#outgoing) {
      if (!peer.idle) continue;
      peer[Symbol.dispose]();
      this.#outgoing.delete(node);
    }
  }

  #linkDown(link: PeerLink): void {
    this.#incoming.linkDown(link);
    this.#resumeNames();
    const { id } = link.peer;
    const peer = this.#outgoing.get(id);
    if (peer === undefined) return;
    peer.linkDown(link);
    if (!peer.idle || this.#setup.peers.link(id) !== undefined) return;
    peer[Symbol.dispose]();
    this.#outgoing.delete(id);
  }

  /** Handles the payload of a `link.ack` frame. */
  #receiveNotices(link: PeerLink, payload: Uint8Array): void {
    const notices = decodeNotices(payload);
    if (notices === undefined) {
      this.#counters.refused++;
      return;
    }
    for (const notice of notices) {
      try {
        if (notice.kind === "announce") this.#incoming.announced(link, notice);
        else if (notice.kind === "probe") this.#incoming.probed(link, notice);
        else if (notice.kind === "final") this.#incoming.finalAnnounced(link, notice);
        else {
          this.#outgoing.get(link.peer.id)?.handleNotice(link, notice, lanes.indexOf(notice.lane));
          if (notice.kind === "room") this.#resumeNames();
        }
      } catch (error) {
        // A disk operation failed. The peer repeats a notice that gets no answer.
        this.#counters.refused++;
        this.#setup.host.log.error(
          "Failed to process a guaranteed-delivery control message from a node",
          {
            node: link.peer.id,
            error: textOf(error),
          },
        );
      }
    }
  }
}

function named(ids: readonly string[]): string {
  const more = ids.length - maxListedNodes;
  return ids.slice(0, maxListedNodes).join(", ") + (more > 0 ? ` and ${more} more` : "");
}
