/**
 * The state machine of one SWIM member: packets, bytes and times in; packets, bytes and events out.
 *
 * This file has the public API. The components are:
 *
 * - State: table.ts (the member list and the precedence of states), member_records.ts and
 *   suspicions.ts.
 * - Decisions: state_updates.ts and probing.ts (failure detection, and answering pings).
 * - Dissemination: transmit_queue.ts and gossip.ts.
 * - Wire: dispatcher.ts, stream_exchanges.ts and wire/.
 *
 * The driver passes in datagrams, drives streams, and arms one timer for `nextTimerMs`, which it
 * reads after each call. No input makes a method throw. If the machine is called much later than it
 * asked for, it assumes that the process was paused. It then extends every timeout by the pause, so
 * that no member is suspected because of it.
 */
import { isIp } from "./address.ts";
import {
  Context,
  type SwimCounters,
  type SwimDelegate,
  type SwimHandler,
  type SwimOptions,
  type SwimStream,
} from "./context.ts";
import { Gossip, PacketSender } from "./gossip.ts";
import { Dispatcher } from "./dispatcher.ts";
import { Broadcasts, Refuter, StateUpdater } from "./state_updates.ts";
import { PingResponder, Prober } from "./probing.ts";
import { StreamExchanges } from "./stream_exchanges.ts";
import { stateOf, type SwimMember } from "./table.ts";
import { maxMetaBytes, messageType } from "./wire/messages.ts";

/** One member of a SWIM cluster. See {@linkcode SwimOptions}, {@linkcode SwimHandler}, {@linkcode SwimDelegate}. */
export class SwimMachine {
  /** The machine's counters. */
  readonly counters: Readonly<SwimCounters>;
  readonly #c: Context;
  readonly #updater: StateUpdater;
  readonly #refuter: Refuter;
  readonly #sender: PacketSender;
  readonly #prober: Prober;
  readonly #responder: PingResponder;
  readonly #gossip: Gossip;
  readonly #dispatcher: Dispatcher;
  readonly #exchanges: StreamExchanges;
  #scheduledMs: number;
  #lagUntilMs = -Infinity;
  #leaveSent = false;

  /**
   * Starts as the only member, alive.
   * @throws {RangeError} naming the option that is out of range.
   */
  constructor(
    options: SwimOptions,
    handler: SwimHandler,
    nowMs: number,
    delegate: SwimDelegate = {},
  ) {
    const c = new Context(options, handler, delegate);
    c.nowMs = c.heardMs = c.probedMs = nowMs;
    this.#c = c;
    this.counters = c.counters;
    const broadcasts = new Broadcasts(c.store, c.queue);
    this.#refuter = new Refuter(c, broadcasts);
    this.#updater = new StateUpdater(c, broadcasts, this.#refuter);
    this.#sender = new PacketSender(c);
    this.#exchanges = new StreamExchanges(c, this.#updater, () => this.#reschedule());
    this.#prober = new Prober(
      c,
      this.#updater,
      this.#refuter,
      this.#sender,
      (address, sequence, name, deadlineMs, answered) => {
        const { source } = this.#prober;
        this.#exchanges.open(
          address,
          { kind: "ping", sequence, name, source, answered },
          deadlineMs,
        );
      },
      nowMs,
    );
    this.#responder = new PingResponder(c, this.#sender, this.#prober);
    this.#gossip = new Gossip(
      c,
      this.#sender,
      (address) => this.#exchanges.open(address, { kind: "push_pull", join: false }),
      nowMs,
    );
    this.#dispatcher = new Dispatcher(c, this.#updater, this.#prober, this.#responder);
    this.#scheduledMs = Infinity;
    this.#reschedule();
  }

  /** This node. */
  get self(): SwimMember {
    return this.#c.table.snapshot(this.#c.selfId);
  }

  /** Members that are alive or suspect, this node included. */
  get liveCount(): number {
    return this.#c.table.live;
  }

  /** Members known in any state, this node included. */
  get size(): number {
    return this.#c.table.size;
  }

  /** Lifeguard's local health score, from 0 (healthy) to `awarenessMax - 1`. */
  get healthScore(): number {
    return this.#c.awareness.score;
  }

  /** Since when the local health score has been 2 or more, if it is. */
  get poorHealthSinceMs(): number | undefined {
    return this.#c.poorHealthSinceMs;
  }

  /** When this node was last probed, or its start time if never. */
  get probedMs(): number {
    return this.#c.probedMs;
  }

  /** The lifecycle state: `active`, `leaving`, `left`, and finally `stopped`. */
  get status(): "active" | "leaving" | "left" | "stopped" {
    return this.#c.status;
  }

  /** The number of queued broadcasts. */
  get queued(): number {
    return this.#c.queue.size;
  }

  /** When to call `handleTimer` next; undefined once stopped. Read it after each call. */
  get nextTimerMs(): number | undefined {
    return this.#scheduledMs === Infinity ? undefined : this.#scheduledMs;
  }

  /** Returns all known members, unordered, including this node and dead or left members. */
  members(): SwimMember[] {
    const members: SwimMember[] = [];
    this.#c.table.each((id) => members.push(this.#c.table.snapshot(id)));
    return members;
  }

  /** Returns a member by name. */
  member(name: string): SwimMember | undefined {
    const id = this.#find(name);
    return id < 0 ? undefined : this.#c.table.snapshot(id);
  }

  /** Returns the alive or suspect member at a gossip address. */
  memberAt(address: string): SwimMember | undefined {
    const id = this.#responder.memberAt(address);
    return id < 0 ? undefined : this.#c.table.snapshot(id);
  }

  /** Handles a datagram. The bytes may be reused after the call. */
  handlePacket(bytes: Uint8Array, from: string, nowMs: number): void {
    if (!this.#enter(nowMs)) return;
    this.#dispatcher.receive(bytes, from);
    this.#reschedule();
  }

  /** Runs due timers. Safe to call at any time. */
  handleTimer(nowMs: number): void {
    if (!this.#enter(nowMs)) return;
    const c = this.#c;
    const lateMs = Math.min(nowMs - this.#scheduledMs, c.config.probeIntervalMs);
    if (lateMs >= 0) c.lagMs += (lateMs - c.lagMs) / 4;
    this.#responder.timer();
    this.#prober.timer();
    this.#updater.expire();
    this.#gossip.timer();
    this.#reschedule();
  }

  /**
   * Accepts an inbound connection. Returns undefined if there are too many streams; close it then.
   */
  accept(from: string, nowMs: number): SwimStream | undefined {
    this.#enter(nowMs);
    return this.#exchanges.accept(from);
  }

  /**
   * Starts a join push/pull with each address (`host:port`). A `synced` event reports each result.
   */
  join(addresses: readonly string[], nowMs: number): void {
    if (!this.#enter(nowMs)) return;
    for (const address of addresses) {
      this.#exchanges.open(address, { kind: "push_pull", join: true });
    }
    this.#reschedule();
  }

  /** Starts an anti-entropy push/pull with one address. */
  sync(address: string, nowMs: number): void {
    if (!this.#enter(nowMs)) return;
    this.#exchanges.open(address, { kind: "push_pull", join: false });
    this.#reschedule();
  }

  /**
   * Broadcasts that this node is leaving; `leave_sent` follows. It stops probing but still answers
   * pings.
   */
  leave(nowMs: number): void {
    if (!this.#enter(nowMs) || this.#c.status !== "active") return;
    this.#c.status = "leaving";
    this.#refuter.leave(() => this.#leaveSent = true);
    this.#reschedule();
  }

  /** Stops all timers and responses. The member list stays readable. */
  stop(): void {
    this.#c.status = "stopped";
    this.#c.queue.clear();
    this.#c.suspicions.clear();
    this.#responder.clear();
    this.#scheduledMs = Infinity;
  }

  /**
   * Sets this node's metadata and increments its incarnation.
   * @throws {RangeError} above 512 bytes.
   */
  updateMeta(meta: Uint8Array, nowMs: number): void {
    if (meta.length > maxMetaBytes) {
      throw new RangeError(`metadata has at most ${maxMetaBytes} bytes, not ${meta.length}`);
    }
    if (!this.#enter(nowMs) || this.#c.status !== "active") return;
    this.#refuter.updateMeta(meta);
    this.#reschedule();
  }

  /**
   * Sets this node's advertised address and increments its incarnation.
   * @throws {RangeError} unless the address has 4 or 16 bytes and a port.
   */
  updateAddress(ip: Uint8Array, port: number, nowMs: number): void {
    if (!isIp(ip) || !(port >= 1 && port <= 0xffff)) {
      throw new RangeError("an IP address and a port are expected");
    }
    if (!this.#enter(nowMs) || this.#c.status !== "active") return;
    this.#refuter.move(ip, port);
    this.#reschedule();
  }

  /**
   * Probes a member once, outside the probe cycle; a `pinged` event reports the result. Returns
   * false if it is unknown or dead.
   */
  ping(name: string, nowMs: number): boolean {
    if (!this.#enter(nowMs)) return false;
    const id = this.#find(name);
    const asked = this.#isLive(id) && id !== this.#c.selfId && this.#responder.pingFor(id);
    this.#reschedule();
    return asked;
  }

  /**
   * Marks a member suspect on behalf of another failure detector. Returns false if it is not alive.
   */
  suspect(name: string, nowMs: number): boolean {
    if (!this.#enter(nowMs)) return false;
    const { table, selfId, store } = this.#c;
    const id = this.#find(name);
    if (table.state(id) !== stateOf.alive || id === selfId) return false;
    this.#updater.suspect(id, table.incarnation(id), selfId, store.nameBytes(selfId));
    this.#reschedule();
    return true;
  }

  /**
   * Probes a member early on behalf of another failure detector; it becomes suspect if the probe
   * fails. Returns false if it is not alive.
   */
  doubt(name: string, nowMs: number): boolean {
    if (!this.#enter(nowMs)) return false;
    const { table, selfId } = this.#c;
    const id = this.#find(name);
    if (table.state(id) !== stateOf.alive || id === selfId) return false;
    this.#prober.hasten(id);
    this.#reschedule();
    return true;
  }

  /** Brings the next periodic push/pull forward to now. */
  catchUp(nowMs: number): void {
    if (!this.#enter(nowMs)) return;
    this.#c.missedNews = true;
    this.#reschedule();
  }

  /** Removes a member that is dead or has left from this node's view. Returns false for any other. */
  forget(name: string): boolean {
    const id = this.#find(name);
    if (id < 0 || id === this.#c.selfId || this.#isLive(id)) return false;
    this.#updater.forget(id);
    return true;
  }

  /** Sends a user message in one packet. Returns false if it does not fit. */
  sendBestEffort(to: string, message: Uint8Array, nowMs: number): boolean {
    if (!this.#enter(nowMs) || 1 + message.length > this.#sender.room) return false;
    this.#sender.message.reset().byte(messageType.user).put(message);
    this.#sender.sendBare(to);
    this.#reschedule();
    return true;
  }

  /**
   * Sends a user message over a stream; `sent` reports the result. Returns false if it is too
   * large.
   */
  sendReliable(to: string, message: Uint8Array, nowMs: number): boolean {
    if (!this.#enter(nowMs) || message.length > this.#c.config.maxStreamBytes / 2) return false;
    this.#exchanges.open(to, { kind: "user", message: message.slice() });
    this.#reschedule();
    return true;
  }

  /** Signals that the delegate has broadcasts, which keeps the gossip timer running. */
  wake(nowMs: number): void {
    if (this.#enter(nowMs)) this.#reschedule();
  }

  /** Reports event loop lag. It affects the local health score at most once per period. */
  noteLag(ms: number, nowMs: number): void {
    if (!this.#enter(nowMs)) return;
    const { config } = this.#c;
    if (ms >= config.lagMs && nowMs >= this.#lagUntilMs) {
      this.#lagUntilMs = nowMs + config.probeIntervalMs;
      this.#c.adjustHealth(ms >= config.probeTimeoutMs ? 2 : 1);
    }
    this.#reschedule();
  }

  /**
   * Puts machines that share a {@linkcode MemberRecordPool} into a converged cluster, all alive
   * and with no queued broadcasts. For simulations.
   * @throws {TypeError} if the stores differ.
   */
  static form(machines: readonly SwimMachine[]): void {
    const [first] = machines;
    if (first === undefined) return;
    const { table, store } = first.#c;
    for (const machine of machines) {
      const c = machine.#c;
      if (c.store !== store) throw new TypeError("the machines must share a MemberRecordPool");
      c.queue.clear();
      const { id, nameId } = c.table.card(c.selfId);
      if (table.state(nameId) !== stateOf.unknown) continue;
      store.retain(id);
      table.add(store.card(id));
    }
    for (const machine of machines) {
      if (machine !== first) machine.#c.table.copy(table);
      machine.#reschedule();
    }
  }

  #find(name: string): number {
    const id = this.#c.store.findName(name);
    return this.#c.table.state(id) === stateOf.unknown ? -1 : id;
  }

  #isLive(id: number): boolean {
    const state = this.#c.table.state(id);
    return state === stateOf.alive || state === stateOf.suspect;
  }

  /**
   * Advances the clock and detects pauses. Called by every entry point; returns false once stopped.
   */
  #enter(nowMs: number): boolean {
    const c = this.#c;
    if (c.status === "stopped") return false;
    c.nowMs = Math.max(c.nowMs, nowMs);
    const lateMs = c.nowMs - this.#scheduledMs;
    if (lateMs > c.config.pauseMs) this.#paused(lateMs);
    return true;
  }

  #paused(ms: number): void {
    const c = this.#c;
    c.counters.pauses++;
    c.suspicions.postpone(ms);
    c.heardMs += ms;
    c.probedMs += ms;
    this.#prober.paused(ms);
    this.#responder.paused(ms);
    this.#gossip.paused(ms);
    c.adjustHealth(1);
    c.emit({ type: "paused", ms });
  }

  /** Computes the next timer. Called at the end of every entry point. */
  #reschedule(): void {
    const c = this.#c;
    // With no other members left, the broadcast would never complete.
    if (c.status === "leaving" && (this.#leaveSent || c.table.live === 0)) {
      // Reported here, because the broadcast completes while a packet is being assembled.
      c.status = "left";
      c.emit({ type: "leave_sent" });
    }
    if (c.status === "stopped") return;
    this.#gossip.arm();
    const nextMs = Math.min(
      this.#prober.nextMs,
      this.#responder.nextMs,
      this.#gossip.nextMs,
      this.#updater.nextMs,
    );
    // A confirmation may move a suspicion's deadline into the past, which must not look like a
    // pause.
    this.#scheduledMs = Math.max(nextMs, c.nowMs);
  }
}

/** The part of {@linkcode SwimMachine} that a higher layer uses. */
export type Swim = Pick<
  SwimMachine,
  | "self"
  | "liveCount"
  | "nextTimerMs"
  | "members"
  | "memberAt"
  | "handleTimer"
  | "join"
  | "leave"
  | "updateMeta"
  | "sendBestEffort"
  | "wake"
>;
