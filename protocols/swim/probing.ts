/**
 * Failure detection by probing (SWIM section 3.1), and answering other members' probes.
 *
 * Each period, one member is pinged. If no ack arrives in time, some other members (helpers) are
 * asked to ping it, and it is also pinged over a stream. A member that has not answered by the end
 * of the period is suspected.
 *
 * - Local health stretches the period (Lifeguard section 4.1). A helper's nack shows that the
 *   helper is reachable and gets no answer either. Silence from the helpers suggests a problem with
 *   this node.
 * - A ping to a suspect carries the suspicion, so that it can refute at once (Lifeguard section
 *   4.3, the buddy system).
 * - A member that another failure detector doubts is probed early, because other members may reach
 *   what that detector cannot. Early probes take at most every other period, so that the round
 *   robin continues.
 * - A member in another datacenter gets timeouts that match its distance (round_trips.ts).
 *
 * Sequence numbers are random, so an ack cannot be guessed, and an ack must come from the target or
 * a helper. Indirect probes are made only between members, and are rate limited.
 */
import { RateLimiter } from "../balancing/rates.ts";
import { formatAddress } from "./address.ts";
import type { Context } from "./context.ts";
import type { PacketSender } from "./gossip.ts";
import type { Refuter, StateUpdater } from "./state_updates.ts";
import { stateOf } from "./table.ts";
import {
  type AckFields,
  messageType,
  type PingFields,
  writeAck,
  writeIndirectPing,
  writeNack,
  writePing,
  writeVerdict,
} from "./wire/messages.ts";
import { empty } from "./wire/msgpack.ts";

/** From these protocol versions on a member answers stream pings, and sends nacks. */
const streamPingVersion = 3;
const nackVersion = 4;

interface Probe {
  readonly id: number;
  readonly address: string;
  readonly sequence: number;
  /** The member's datacenter, if it is not ours. */
  readonly remote: string | undefined;
  /** True if this probe repeats one that a pause interrupted. */
  readonly isRepeat: boolean;
  readonly sentMs: number;
  /** When indirect probes start. */
  timeoutMs: number;
  /** When the period ends. */
  periodMs: number;
  /** When the probe fails: the end of the period, stretched by local health. */
  deadlineMs: number;
  /** The addresses of the helpers; undefined until indirect probes start. */
  helpers: string[] | undefined;
  /** The helpers that should send a nack and have not yet. */
  silent: Set<string>;
  /** True if any helper supports nacks. */
  nacksExpected: boolean;
  /** The number of nacks received. */
  nacks: number;
  /** True if the probe spanned a pause, so that its round-trip time is meaningless. */
  wasPaused: boolean;
  /** An answer came over the stream. */
  streamAnswered: boolean;
}

/** Opens a stream probe; `answered` is called if the right ack comes. */
export type StreamPing = (
  address: string,
  sequence: number,
  name: Uint8Array,
  deadlineMs: number,
  answered: () => void,
) => void;

/** The maximum number of members waiting for an early probe. Others wait for their turn. */
const maxEarly = 64;

/** Runs this node's own probes. */
export class Prober {
  readonly #c: Context;
  readonly #updater: StateUpdater;
  readonly #refuter: Refuter;
  readonly #sender: PacketSender;
  readonly #streamPing: StreamPing;
  readonly #picked: number[] = [];
  #probe: Probe | undefined;
  #nextProbeMs: number;
  /** The members to probe ahead of their turn. */
  readonly #early = new Set<number>();
  #wasEarly = false;
  /** The member whose probe the last pause interrupted, until it is probed again. */
  #interrupted: number | undefined;

  /**
   * The first probe starts at a random time within a period, so that members are not synchronized.
   */
  constructor(
    context: Context,
    updater: StateUpdater,
    refuter: Refuter,
    sender: PacketSender,
    streamPing: StreamPing,
    nowMs: number,
  ) {
    this.#c = context;
    this.#updater = updater;
    this.#refuter = refuter;
    this.#sender = sender;
    this.#streamPing = streamPing;
    this.#nextProbeMs = nowMs + context.random() * context.config.probeIntervalMs;
  }

  /** When to call `timer`. */
  get nextMs(): number {
    const probe = this.#probe;
    if (probe === undefined) return this.#nextProbeMs;
    return probe.helpers === undefined ? probe.timeoutMs : this.#failureMs(probe);
  }

  /** Advances the current probe, or starts the next, if due. Safe to call at any time. */
  timer(): void {
    const { nowMs } = this.#c;
    const probe = this.#probe;
    if (probe !== undefined) {
      if (probe.helpers === undefined && nowMs >= probe.timeoutMs) this.#probeIndirectly(probe);
      if (nowMs >= this.#failureMs(probe)) this.#conclude(probe);
    }
    if (this.#probe === undefined && nowMs >= this.#nextProbeMs) this.#begin();
  }

  /** Handles an ack. Returns true if it answers the probe in flight. */
  ack(sequence: number, from: string, payload: Uint8Array): boolean {
    const probe = this.#probe;
    if (probe === undefined || probe.sequence !== sequence) return false;
    const { config, counters, table, delegate, nowMs } = this.#c;
    const direct = from === probe.address;
    if (config.checkAckSource && !direct && !probe.helpers?.includes(from)) return false;
    counters.ackCount++;
    this.#probe = undefined;
    this.#c.adjustHealth(-1);
    if (probe.wasPaused) return true;
    if (direct) this.#c.roundTrips.measured(probe.remote, nowMs - probe.sentMs);
    if (probe.helpers === undefined && table.state(probe.id) !== stateOf.unknown) {
      const { pingComplete } = delegate;
      if (pingComplete !== undefined) {
        const member = table.snapshot(probe.id);
        pingComplete.call(delegate, member, nowMs - probe.sentMs, payload, nowMs);
      }
    }
    return true;
  }

  /** Handles a nack. Returns true if it is from a helper of the probe in flight. */
  nack(sequence: number, from: string): boolean {
    const probe = this.#probe;
    if (probe === undefined || probe.sequence !== sequence) return false;
    const sender = this.#c.config.checkAckSource ? from : [...probe.silent][0];
    if (sender === undefined || !probe.silent.delete(sender)) return false;
    probe.nacks++;
    return true;
  }

  /**
   * Returns when the probe fails. Local health gives the target more time in case this node is the
   * slow one. Timely nacks from most helpers rule that out.
   */
  #failureMs(probe: Probe): number {
    const most = probe.helpers !== undefined && 2 * probe.nacks > probe.helpers.length;
    return most ? probe.periodMs : probe.deadlineMs;
  }

  /** Schedules an early probe of a member. */
  hasten(id: number): void {
    if (this.#early.size < maxEarly) this.#early.add(id);
  }

  /**
   * This process was paused for `ms`. The probe in flight starts again, but only once: after that
   * it is extended, or a process that is paused often, as by a CPU limit, would never finish one.
   */
  paused(ms: number): void {
    const { nowMs, config } = this.#c;
    const probe = this.#probe;
    this.#nextProbeMs = nowMs;
    if (probe?.isRepeat) {
      // An ack may be waiting unread, so always leave time to read it.
      const later = (atMs: number) => Math.max(atMs + ms, nowMs + config.probeTimeoutMs);
      probe.timeoutMs += ms;
      probe.periodMs = later(probe.periodMs);
      probe.deadlineMs = later(probe.deadlineMs);
      probe.wasPaused = true;
      return;
    }
    if (probe !== undefined) this.#interrupted = probe.id;
    this.#probe = undefined;
  }

  #begin(): void {
    const { config, table, selfId, nowMs, counters, awareness, store, status } = this.#c;
    const { probeIntervalMs } = config;
    // Missed periods are skipped, and the phase is kept.
    const late = Math.floor((nowMs - this.#nextProbeMs) / probeIntervalMs);
    this.#nextProbeMs += (late + 1) * probeIntervalMs;
    if (status !== "active") return;
    const wanted = (id: number) => id !== selfId && table.state(id) <= stateOf.suspect;
    const again = this.#interrupted;
    this.#interrupted = undefined;
    const isRepeat = again !== undefined && table.state(again) !== stateOf.unknown && wanted(again);
    const id = isRepeat
      ? again
      : this.#nextEarly(wanted) ?? table.next(wanted, () => this.#updater.reap());
    if (id < 0) return;
    const record = table.card(id);
    const sequence = this.newSequence();
    const { roundTrips, falseAlarms } = this.#c;
    const extraPeriods = Math.max(falseAlarms.extraPeriods(nowMs), this.#c.slowdown() - 1);
    const extraMs = extraPeriods * probeIntervalMs;
    const remote = roundTrips.remoteDatacenter(record.meta);
    const timeoutMs = roundTrips.ackTimeoutMs(remote, config.probeTimeoutMs + extraMs / 2);
    const periodMs = Math.max(probeIntervalMs + extraMs, roundTrips.probeMs(remote, timeoutMs));
    this.#probe = {
      id,
      address: record.address,
      sequence,
      remote,
      isRepeat,
      sentMs: nowMs,
      timeoutMs: nowMs + timeoutMs,
      periodMs: nowMs + periodMs,
      deadlineMs: nowMs + Math.max(periodMs, awareness.stretch(probeIntervalMs)),
      helpers: undefined,
      silent: noneSilent,
      nacksExpected: false,
      nacks: 0,
      wasPaused: false,
      streamAnswered: false,
    };
    counters.pingCount++;
    let accusation: Uint8Array | undefined;
    if (config.tellSuspects && table.state(id) === stateOf.suspect) {
      writeVerdict(
        store.bench.second.reset(),
        messageType.suspect,
        table.incarnation(id),
        store.nameBytes(id),
        store.nameBytes(selfId),
      );
      accusation = store.bench.second.view();
    }
    writePing(this.#sender.message.reset(), sequence, store.nameBytes(id), this.source);
    this.#sender.send(record.address, record.versions[1], accusation);
  }

  #nextEarly(wanted: (id: number) => boolean): number | undefined {
    const wasEarly = this.#wasEarly;
    this.#wasEarly = false;
    if (wasEarly) return undefined;
    for (const id of this.#early) {
      this.#early.delete(id);
      if (this.#c.table.state(id) === stateOf.unknown || !wanted(id)) continue;
      this.#wasEarly = true;
      return id;
    }
    return undefined;
  }

  #probeIndirectly(probe: Probe): void {
    const { config, table, store, selfId } = this.#c;
    probe.helpers = [];
    probe.silent = new Set();
    if (table.state(probe.id) === stateOf.unknown) return;
    const { ip, port, versions } = table.card(probe.id);
    const name = store.nameBytes(probe.id);
    const count = table.pick(
      config.indirectChecks,
      (id) => id !== selfId && id !== probe.id && table.state(id) === stateOf.alive,
      this.#picked,
    );
    for (let i = 0; i < count; i++) {
      const helper = table.card(this.#picked[i]!);
      const nack = helper.versions[1] >= nackVersion;
      if (nack) {
        probe.silent.add(helper.address);
        probe.nacksExpected = true;
      }
      probe.helpers.push(helper.address);
      const writer = this.#sender.message.reset();
      writeIndirectPing(writer, probe.sequence, name, ip, port, nack, this.source);
      this.#sender.send(helper.address, helper.versions[1]);
    }
    if (config.streamFallback && versions[1] >= streamPingVersion) {
      this.#streamPing(probe.address, probe.sequence, name, probe.deadlineMs, () => {
        probe.streamAnswered = true;
      });
    }
  }

  #conclude(probe: Probe): void {
    const { table, counters, selfId, store } = this.#c;
    this.#probe = undefined;
    const state = table.state(probe.id);
    if (state === stateOf.unknown || state > stateOf.suspect) return;
    // The member has since returned at another address, so this probe says nothing about it.
    if (table.card(probe.id).address !== probe.address) return;
    if (probe.streamAnswered) return this.#c.adjustHealth(-1);
    counters.failedPingCount++;
    this.#c.adjustHealth(probe.nacksExpected ? probe.silent.size : 1);
    this.#updater.suspect(
      probe.id,
      table.incarnation(probe.id),
      selfId,
      store.nameBytes(selfId),
    );
  }

  /** The source fields of this node's pings, which say where to send the ack. */
  get source(): { ip: Uint8Array; port: number; name: Uint8Array } {
    const { ip, port, nameId } = this.#refuter.card;
    return { ip, port, name: this.#c.store.nameBytes(nameId) };
  }

  /** Returns a random sequence number. */
  newSequence(): number {
    return Math.floor(this.#c.random() * 0x100000000);
  }
}

const noneSilent: Set<string> = new Set();

/** A ping that waits for its ack. */
interface PendingPing {
  readonly id: number;
  readonly address: string;
  readonly sentMs: number;
  deadlineMs: number;
  /** The indirect probe request that it serves; undefined for a ping of this node's own. */
  readonly favour: {
    readonly sequence: number;
    readonly to: string;
    readonly pmax: number;
    /** True if a nack was requested and has not been sent. */
    nack: boolean;
  } | undefined;
}

const maxPayloadBytes = 512;
/**
 * The share of the probe timeout after which a helper sends its nack (Lifeguard section 4.1). After
 * the full timeout, the nack would arrive too late whenever the timeout is half of the period, as
 * it is by default.
 */
const nackShare = 0.8;
const maxPendingPings = 4096;

/**
 * Answers pings, probes members on behalf of others (SWIM's ping-req), and sends single pings for
 * the `ping` command.
 *
 * A packet's source can be forged, so an attacker could use this class to reflect traffic at a
 * victim. Therefore:
 *
 * - Only members are pinged, and only at their known address.
 * - Only members may request an indirect probe.
 * - A non-member gets a bare ack, which is smaller than its ping.
 * - Everything but acks to members is rate limited.
 */
export class PingResponder {
  readonly #c: Context;
  readonly #sender: PacketSender;
  readonly #prober: Prober;
  readonly #pending: Map<number, PendingPing> = new Map();
  /** A lower bound on the earliest deadline. */
  #nextMs = Infinity;
  readonly #limiter: RateLimiter;

  constructor(context: Context, sender: PacketSender, prober: Prober) {
    this.#c = context;
    this.#sender = sender;
    this.#prober = prober;
    const perSecond = context.config.maxRelaysPerSecond;
    this.#limiter = new RateLimiter({ perSecond });
  }

  /** When to call `timer`. Infinity if nothing waits. */
  get nextMs(): number {
    return this.#nextMs;
  }

  /** Returns the id of the alive or suspect member at an address, or -1. */
  memberAt(address: string): number {
    const { store, table } = this.#c;
    const record = store.atAddress(address, (record) => {
      const state = table.state(record.nameId);
      return (state === stateOf.alive || state === stateOf.suspect) &&
        table.card(record.nameId).address === address;
    });
    return record?.nameId ?? -1;
  }

  /** Answers a ping. */
  ping(fields: PingFields, bytes: Uint8Array, from: string): void {
    const { store, selfId, table, delegate, counters } = this.#c;
    const { node, sourceIp, sourcePort, sequence } = fields;
    if (node.length > 0 && store.find(bytes, node.start, node.end) !== selfId) {
      return void counters.strangers++;
    }
    this.#c.probedMs = this.#c.nowMs;
    const to = this.#requester(from, bytes, sourceIp.start, sourceIp.end, sourcePort);
    if (to === undefined) {
      if (!this.#takeToken()) return;
      writeAck(this.#sender.message.reset(), sequence);
      return this.#sender.sendBare(from);
    }
    const payload: Uint8Array = delegate.ackPayload?.() ?? empty;
    writeAck(
      this.#sender.message.reset(),
      sequence,
      payload.length <= maxPayloadBytes ? payload : empty,
    );
    const { address, versions } = table.card(to);
    this.#sender.send(address, versions[1]);
  }

  /** Handles a request to ping another member. */
  indirectPing(fields: PingFields, bytes: Uint8Array, from: string): void {
    const { store, table, counters, nowMs, status } = this.#c;
    const { node, sourceIp, target } = fields;
    const requester = this.#requester(
      from,
      bytes,
      sourceIp.start,
      sourceIp.end,
      fields.sourcePort,
    );
    const id = node.length > 0
      ? store.find(bytes, node.start, node.end)
      : this.memberAt(formatTarget(bytes.subarray(target.start, target.end), fields.port));
    const state = table.state(id);
    if (
      requester === undefined || status !== "active" || id === this.#c.selfId ||
      (state !== stateOf.alive && state !== stateOf.suspect)
    ) return void counters.strangers++;
    if (!this.#takeToken() || this.#pending.size >= maxPendingPings) return;
    const to = table.card(requester);
    counters.relays++;
    const waitMs = this.#ackTimeoutMs(id) * (fields.nack ? nackShare : 1);
    this.#pingAndWait(id, {
      sequence: fields.sequence,
      to: to.address,
      pmax: to.versions[1],
      nack: fields.nack,
    }, nowMs + waitMs);
  }

  /** Pings a member once, for the `ping` command. Returns false if too many pings are pending. */
  pingFor(id: number): boolean {
    if (this.#pending.size >= maxPendingPings) return false;
    this.#pingAndWait(id, undefined, this.#c.nowMs + this.#ackTimeoutMs(id));
    return true;
  }

  #ackTimeoutMs(id: number): number {
    const { config, roundTrips, table } = this.#c;
    const remote = roundTrips.remoteDatacenter(table.card(id).meta);
    return roundTrips.ackTimeoutMs(remote, config.probeTimeoutMs);
  }

  /** Handles an ack that does not answer the periodic probe. */
  ack({ sequence, payload }: AckFields, bytes: Uint8Array, from: string): void {
    const c = this.#c;
    const pending = this.#pending.get(sequence);
    if (pending === undefined || (c.config.checkAckSource && from !== pending.address)) {
      return void c.counters.unmatchedAcks++;
    }
    this.#pending.delete(sequence);
    // A stale deadline would later look like a pause.
    if (this.#pending.size === 0) this.#nextMs = Infinity;
    if (pending.favour !== undefined) {
      writeAck(this.#sender.message.reset(), pending.favour.sequence);
      return this.#sender.send(pending.favour.to, pending.favour.pmax);
    }
    c.counters.ackCount++;
    if (c.table.state(pending.id) === stateOf.unknown) return;
    const rttMs = c.nowMs - pending.sentMs;
    const member = c.table.snapshot(pending.id);
    c.delegate.pingComplete?.(
      member,
      rttMs,
      bytes.subarray(payload.start, payload.end),
      c.nowMs,
    );
    c.emit({ type: "pinged", name: member.name, rttMs });
  }

  /** Sends nacks and ends the pings that have timed out. */
  timer(): void {
    const c = this.#c;
    if (c.nowMs < this.#nextMs) return;
    this.#nextMs = Infinity;
    for (const [sequence, pending] of this.#pending) {
      if (pending.deadlineMs > c.nowMs) {
        this.#nextMs = Math.min(this.#nextMs, pending.deadlineMs);
        continue;
      }
      const { favour } = pending;
      if (favour?.nack) {
        // A late ack is still forwarded.
        favour.nack = false;
        pending.deadlineMs += c.config.probeTimeoutMs * (1 - nackShare);
        this.#nextMs = Math.min(this.#nextMs, pending.deadlineMs);
        writeNack(this.#sender.message.reset(), favour.sequence);
        this.#sender.send(favour.to, favour.pmax);
        continue;
      }
      this.#pending.delete(sequence);
      if (favour === undefined && c.table.state(pending.id) !== stateOf.unknown) {
        c.emit({ type: "pinged", name: c.table.card(pending.id).name });
      }
    }
  }

  /**
   * Handles a pause of `ms`. Indirect probes are dropped, since their requesters have given up, and
   * this node's own pings are extended.
   */
  paused(ms: number): void {
    for (const [sequence, pending] of this.#pending) {
      if (pending.favour === undefined) pending.deadlineMs += ms;
      else this.#pending.delete(sequence);
    }
    this.#nextMs = this.#pending.size === 0 ? Infinity : this.#nextMs + ms;
  }

  /** Drops all pending pings. */
  clear(): void {
    this.#pending.clear();
    this.#nextMs = Infinity;
  }

  #pingAndWait(id: number, favour: PendingPing["favour"], deadlineMs: number): void {
    const { table, store, nowMs } = this.#c;
    let sequence = this.#prober.newSequence();
    while (this.#pending.has(sequence)) sequence = this.#prober.newSequence();
    const { address, versions } = table.card(id);
    this.#pending.set(sequence, { id, address, sentMs: nowMs, deadlineMs, favour });
    this.#nextMs = Math.min(this.#nextMs, deadlineMs);
    writePing(
      this.#sender.message.reset(),
      sequence,
      store.nameBytes(id),
      this.#prober.source,
    );
    this.#sender.send(address, versions[1]);
  }

  /**
   * Returns the id of the requesting member, found by the packet's source address or else by the
   * address in the message.
   */
  #requester(
    from: string,
    bytes: Uint8Array,
    start: number,
    end: number,
    port: number,
  ): number | undefined {
    let id = this.memberAt(from);
    if (id < 0 && end > start) {
      id = this.memberAt(formatTarget(bytes.subarray(start, end), port));
    }
    return id < 0 ? undefined : id;
  }

  #takeToken(): boolean {
    if (this.#limiter.take("anybody", this.#c.nowMs) === 0) return true;
    this.#c.counters.limited++;
    return false;
  }
}

function formatTarget(ip: Uint8Array, port: number): string {
  return ip.length === 4 || ip.length === 16 ? formatAddress(ip, port) : "";
}
