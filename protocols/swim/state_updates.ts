/**
 * Applies alive, suspect and dead messages to the member list (SWIM section 4.2).
 *
 * A message takes effect only if it outranks the known state (`outranks` in table.ts), and is then
 * rebroadcast. So each message is new to each member about once, and echoes die out. An accusation
 * that was already refuted causes the refutation to be broadcast again. Messages about this node go
 * to {@linkcode Refuter}. Packets, push/pulls and this node's own probes all change state through
 * this file.
 */
import { sameBytes, spanIs } from "../bytes.ts";
import { decodeUtf8 } from "../utf8.ts";
import { formatAddress } from "./address.ts";
import { type MemberRecord, type MemberRecordPool, sameVersions } from "./member_records.ts";
import { suspicionMaxMs, suspicionMinMs } from "./config.ts";
import type { Context } from "./context.ts";
import {
  maxIncarnation,
  maxIncarnationJump,
  outranks,
  stateNames,
  stateOf,
  type SwimMember,
} from "./table.ts";
import type { TransmitQueue } from "./transmit_queue.ts";
import {
  type AliveFields,
  areCompatible,
  maxMetaBytes,
  messageType,
  readVersions,
  type Span,
  type VerdictFields,
  type Versions,
  writeAlive,
  writeVerdict,
} from "./wire/messages.ts";

/** Applies state changes to the member list of one machine. */
export class StateUpdater {
  readonly #c: Context;
  readonly #broadcasts: Broadcasts;
  readonly #refuter: Refuter;

  constructor(context: Context, broadcasts: Broadcasts, own: Refuter) {
    this.#c = context;
    this.#broadcasts = broadcasts;
    this.#refuter = own;
  }

  /** Handles an alive message. */
  hearAlive(fields: AliveFields, bytes: Uint8Array): void {
    const c = this.#c;
    const { table, store, counters } = c;
    const { node, ip, meta, incarnation } = fields;
    const ipBytes = ip.end - ip.start;
    if (node.length === 0 || (ipBytes !== 4 && ipBytes !== 16)) return void counters.malformed++;
    const port = fields.port === 0 ? this.#refuter.card.port : fields.port;
    const id = store.find(bytes, node.start, node.end);
    const known = table.state(id);
    let refresh = false;
    if (known !== stateOf.unknown) {
      const record = table.card(id);
      const knownIncarnation = table.incarnation(id);
      const moved = port !== record.port || !spanIs(bytes, ip.start, ip.end, record.ip);
      if (moved && !this.#acceptsMove(id, known, fields, bytes, port)) return;
      if (id === c.selfId) {
        const versions = readVersions(c.versions, bytes, fields.versions);
        return this.#refuter.heard(
          incarnation,
          spanIs(bytes, meta.start, meta.end, record.meta),
          versions,
        );
      }
      if (!moved && incarnation <= knownIncarnation) {
        // A suspicion at this incarnation arrived before this alive message, so the contents are
        // still new.
        refresh = incarnation === knownIncarnation && record.incarnation < incarnation;
        if (!refresh) return;
      }
      if (this.#jumpsTooFar(incarnation, knownIncarnation)) return;
    } else if (table.size >= c.config.maxMembers) return void counters.refused++;
    const record = this.#internRecord(fields, bytes, port);
    if (record !== undefined) this.#applyAlive(record, known, refresh);
  }

  /** Handles a suspect message. */
  hearSuspect({ incarnation, node, from }: VerdictFields, bytes: Uint8Array): void {
    const { store, table } = this.#c;
    const id = store.find(bytes, node.start, node.end);
    // Most messages are echoes, so check for that first.
    if (table.echoesSuspicion(id, incarnation)) return;
    const source = store.find(bytes, from.start, from.end);
    if (table.echoesAccuser(id, incarnation, source)) return;
    if (table.state(id) === stateOf.unknown) return;
    if (incarnation < table.incarnation(id)) return this.#repeatRefutation(id);
    const name = source < 0 ? bytes.subarray(from.start, from.end) : store.nameBytes(source);
    this.suspect(id, incarnation, source, name);
  }

  /** Handles a dead message. If the member itself sent it, the member has left. */
  hearDead({ incarnation, node, from }: VerdictFields, bytes: Uint8Array): void {
    const { store, table } = this.#c;
    const id = store.find(bytes, node.start, node.end);
    if (table.echoesDeath(id, incarnation) && !sameSpan(bytes, node, from)) return;
    const known = table.state(id);
    if (known === stateOf.unknown) return;
    if (incarnation < table.incarnation(id)) return this.#repeatRefutation(id);
    if (known >= stateOf.dead && incarnation === table.incarnation(id)) {
      // Only the member's own leave message outranks dead.
      if (known === stateOf.left || !sameSpan(bytes, node, from)) return;
    }
    const source = store.find(bytes, from.start, from.end);
    const name = source < 0 ? bytes.subarray(from.start, from.end) : store.nameBytes(source);
    this.#applyDead(id, incarnation, source === id ? stateOf.left : stateOf.dead, name);
  }

  /** Handles one member's state from a push/pull. */
  hearState(fields: AliveFields, bytes: Uint8Array): void {
    const { store, table, counters, selfId } = this.#c;
    if (fields.state === 0) return this.hearAlive(fields, bytes);
    if (fields.state > 3) return void counters.malformed++;
    const id = store.find(bytes, fields.node.start, fields.node.end);
    if (table.state(id) === stateOf.unknown) return;
    if (id !== selfId) this.#catchUp(id, fields, bytes);
    if (fields.state === 3) {
      return this.#applyDead(id, fields.incarnation, stateOf.left, store.nameBytes(id));
    }
    // Dead counts as suspect, because the other side may be wrong.
    this.suspect(id, fields.incarnation, selfId, store.nameBytes(selfId));
  }

  /**
   * Handles an outdated accusation by rebroadcasting the refutation, of which the accuser may have
   * missed every copy. Under packet loss, this prevents most false declarations of death.
   */
  #repeatRefutation(id: number): void {
    const { table, queue, selfId } = this.#c;
    if (id === selfId) return this.#refuter.repeat();
    if (table.state(id) === stateOf.alive && !queue.has(id)) this.#broadcasts.alive(table.card(id));
  }

  /** Starts or confirms a suspicion. `source` is -1 if the accuser is unknown. */
  suspect(id: number, incarnation: number, source: number, sourceName: Uint8Array): void {
    const c = this.#c;
    const { table, suspicions } = c;
    const known = table.state(id);
    if (known === stateOf.unknown) return;
    const knownIncarnation = table.incarnation(id);
    if (incarnation < knownIncarnation) return;
    if (id === c.selfId) return this.#refuter.refute(incarnation);
    if (this.#jumpsTooFar(incarnation, knownIncarnation)) return;
    if (known === stateOf.suspect && incarnation === knownIncarnation && suspicions.has(id)) {
      // Usually an echo, for which the accuser need not be looked up.
      if (
        suspicions.wants(id, source) && this.#mayConfirm(source, id) &&
        suspicions.confirm(id, source)
      ) {
        this.#broadcasts.suspect(id, incarnation, sourceName);
        table.countAccuser(id, source);
        if (suspicions.confirmed(id)) table.settle(id);
      }
      return;
    }
    if (!outranks(incarnation, stateOf.suspect, knownIncarnation, known)) return;
    table.judge(id, incarnation, stateOf.suspect, c.nowMs);
    c.counters.suspectCount++;
    this.#broadcasts.suspect(id, incarnation, sourceName);
    this.#beginSuspicion(id, this.#mayConfirm(source, id) ? source : -1);
    if (known >= stateOf.dead) return this.#joined(id);
    if (!c.listening || known !== stateOf.alive) return;
    c.emit({ type: "suspected", member: table.snapshot(id), by: displayName(sourceName) });
  }

  /**
   * When the next suspicion expires. A node that receives nothing at all is more likely partitioned
   * than alone. So its suspicions wait until it receives something ({@linkcode heard}), or for the
   * maximum suspicion timeout. This applies only if there are enough other members for their
   * silence to be significant.
   */
  get nextMs(): number {
    const { suspicions, config, table, heardMs } = this.#c;
    const { nextMs } = suspicions;
    if (nextMs === Infinity || !this.#isIsolated(nextMs)) return nextMs;
    return Math.max(nextMs, heardMs + suspicionMaxMs(config, table.size));
  }

  /**
   * Records that traffic was received. A long silence before it does not count against any suspect,
   * because refutations may have been lost.
   */
  heard(): void {
    const { suspicions, heardMs, nowMs } = this.#c;
    if (this.#isIsolated(nowMs)) {
      suspicions.discount(heardMs, nowMs);
      // Under overload such silences are common, and a push/pull after each would add to it.
      const silenceMs = nowMs - heardMs;
      if (this.#isIsolated(heardMs + silenceMs / this.#c.slowdown())) this.#c.missedNews = true;
    }
    this.#c.heardMs = nowMs;
  }

  /** Declares suspects dead whose suspicion has timed out. */
  expire(): void {
    const { suspicions, table, store, selfId, nowMs, status } = this.#c;
    if (nowMs < this.nextMs) return;
    const expired = (id: number): void => {
      // A leaving node no longer receives refutations, so it declares no member dead.
      if (status !== "active" || table.state(id) !== stateOf.suspect) return;
      this.#applyDead(id, table.incarnation(id), stateOf.dead, store.nameBytes(selfId));
    };
    suspicions.expire(nowMs, expired, this.#overloadStretch(), this.#c.slowdown());
  }

  /**
   * Returns the factor for the minimum suspicion timeout. Under overload every member confirms the
   * suspicion of a slow one, and refutations travel slowly. The signs of overload are read when a
   * suspicion would end, because the first ones arrive while it lasts.
   */
  #overloadStretch(): number {
    const { backsOff, falseAlarms, nowMs } = this.#c;
    if (!backsOff) return 1;
    // One verdict is enough for the whole cluster, so it is left to members that can see the signs.
    if (!falseAlarms.isInformed(nowMs)) return Infinity;
    return 1 + falseAlarms.extraPeriods(nowMs);
  }

  /** Removes members that have been dead or left for long enough. */
  reap(): void {
    const { table, selfId, nowMs, config } = this.#c;
    for (const id of table.goneFor(config.gossipToTheDeadMs, nowMs)) {
      if (id !== selfId) this.forget(id);
    }
  }

  /** Removes a member that is dead or has left. */
  forget(id: number): void {
    const c = this.#c;
    const member = c.listening ? c.table.snapshot(id) : undefined;
    c.queue.remove(id);
    c.table.remove(id);
    if (member !== undefined) c.emit({ type: "reaped", member });
  }

  /**
   * Interns the record in a message. Returns undefined, and counts that, if the member is rejected.
   */
  #internRecord(fields: AliveFields, bytes: Uint8Array, port: number): MemberRecord | undefined {
    const { store, counters, versions: own, delegate } = this.#c;
    const { node, ip, meta, incarnation } = fields;
    const versions = readVersions(own, bytes, fields.versions);
    if (meta.length > maxMetaBytes || !areCompatible(own, versions)) {
      return void counters.refused++;
    }
    let record: MemberRecord;
    try {
      const ipBytes = bytes.subarray(ip.start, ip.end);
      const metaBytes = bytes.subarray(meta.start, meta.end);
      record = store.hold(
        bytes,
        node.start,
        node.end,
        ipBytes,
        port,
        metaBytes,
        versions,
        incarnation,
      );
    } catch (error) {
      if (!(error instanceof TypeError)) throw error;
      return void counters.malformed++; // The name is not UTF-8.
    }
    if (delegate.notifyAlive?.(aliveMember(record)) === undefined) return record;
    store.release(record.id);
    return void counters.refused++;
  }

  #applyAlive(record: MemberRecord, known: number, refresh: boolean): void {
    const c = this.#c;
    const { table } = c;
    const id = record.nameId;
    if (known === stateOf.unknown) table.add(record);
    const changed = known !== stateOf.unknown && this.#updateRecord(record);
    if (!refresh) {
      if (known === stateOf.suspect) c.falseAlarms.refuted(id, c.nowMs);
      c.suspicions.end(id);
      if (known !== stateOf.unknown) table.judge(id, record.incarnation, stateOf.alive, c.nowMs);
      this.#broadcasts.alive(record);
      if (known === stateOf.unknown || known >= stateOf.dead) return this.#joined(id);
    }
    if (!c.listening) return;
    if (known === stateOf.suspect && !refresh) {
      c.emit({ type: "recovered", member: table.snapshot(id) });
    }
    if (changed) this.#updated(id);
  }

  /** Reports a changed record, unless the member is gone: to Serf, an update is a sign of life. */
  #updated(id: number): void {
    const c = this.#c;
    if (!c.listening || c.table.state(id) >= stateOf.dead) return;
    c.emit({ type: "updated", member: c.table.snapshot(id) });
  }

  /** Stores a newer record. Returns true if its contents differ. */
  #updateRecord(record: MemberRecord): boolean {
    const { table } = this.#c;
    const changed = !sameContents(table.card(record.nameId), record);
    table.describe(record);
    return changed;
  }

  #joined(id: number): void {
    const c = this.#c;
    c.counters.topologyChanges++;
    if (c.listening) c.emit({ type: "joined", member: c.table.snapshot(id) });
  }

  #applyDead(id: number, incarnation: number, state: number, from: Uint8Array): void {
    const c = this.#c;
    const { table } = c;
    const known = table.state(id);
    const knownIncarnation = table.incarnation(id);
    if (id === c.selfId) return this.#refuter.refute(incarnation);
    if (!outranks(incarnation, state, knownIncarnation, known)) return;
    if (this.#jumpsTooFar(incarnation, knownIncarnation)) return;
    c.suspicions.end(id);
    table.judge(id, incarnation, state, c.nowMs);
    this.#broadcasts.dead(id, incarnation, from);
    if (known <= stateOf.suspect) c.counters.topologyChanges++;
    if (!c.listening) return;
    const member = table.snapshot(id);
    if (state === stateOf.left) c.emit({ type: "left", member });
    else c.emit({ type: "failed", member, by: displayName(from) });
  }

  #beginSuspicion(id: number, source: number): void {
    const { config, table, suspicions, nowMs, isViewPartial } = this.#c;
    const members = table.size;
    const wanted = this.#enoughOthers(members) ? config.suspicionConfirmations : 0;
    // The cluster may be much larger than a partial view, and its timeouts much longer.
    const minMs = suspicionMinMs(config, members) * (isViewPartial ? config.suspicionMaxMult : 1);
    const maxMs = Math.max(minMs, suspicionMaxMs(config, members));
    suspicions.begin(id, source, wanted, minMs, maxMs, nowMs);
    if (wanted === 0) table.settle(id);
    else if (source >= 0) table.countAccuser(id, source);
  }

  /**
   * True if this node will count as partitioned at `atMs`, unless it receives something before
   * then.
   */
  #isIsolated(atMs: number): boolean {
    const { config, table, heardMs } = this.#c;
    const { deafPeriods, probeIntervalMs } = config;
    return deafPeriods > 0 && atMs - heardMs > deafPeriods * probeIntervalMs &&
      this.#enoughOthers(table.size);
  }

  /** True if `source` may confirm a suspicion: it is a member, and not the suspect itself. */
  #mayConfirm(source: number, about: number): boolean {
    return source !== about && this.#c.table.state(source) !== stateOf.unknown;
  }

  /**
   * True if there are enough members, besides this node and the suspect, to confirm a suspicion.
   */
  #enoughOthers(members: number): boolean {
    return members - 2 >= this.#c.config.suspicionConfirmations;
  }

  /**
   * Stores the record of a suspect or dead member from a push/pull, if it is newer than the known
   * one.
   */
  #catchUp(id: number, fields: AliveFields, bytes: Uint8Array): void {
    const { table } = this.#c;
    const record = table.card(id);
    const { incarnation, port, ip } = fields;
    if (
      incarnation <= record.incarnation || port !== record.port ||
      !spanIs(bytes, ip.start, ip.end, record.ip)
    ) {
      return;
    }
    if (incarnation - table.incarnation(id) > maxIncarnationJump) return;
    const newer = this.#internRecord(fields, bytes, port);
    if (newer !== undefined && this.#updateRecord(newer)) this.#updated(id);
  }

  /**
   * Returns true if a name may move to the address in an alive message.
   *
   * The move is accepted if the delegate finds the message newer, and ignored if it finds it older.
   * If the delegate cannot tell, it is accepted once the member has left, is dead and announces a
   * higher incarnation, or has been dead for `deadNodeReclaimMs`. Anything else is a conflict.
   */
  #acceptsMove(
    id: number,
    known: number,
    fields: AliveFields,
    bytes: Uint8Array,
    port: number,
  ): boolean {
    const { config, table, nowMs, selfId, delegate, listening, status, counters } = this.#c;
    const member = table.snapshot(id);
    const other = this.#memberAtNewAddress(member.name, fields, bytes, port);
    const later = delegate.succeeds?.(other, member);
    if (later === false) {
      // This node's own message from before it moved or restarted, possibly with a higher
      // incarnation.
      if (id === selfId) this.#refuter.refute(other.incarnation);
      else this.#repeatRefutation(id);
      return false;
    }
    if (id !== selfId) {
      if (later || known === stateOf.left) return true;
      const deadMs = known === stateOf.dead ? nowMs - (table.sinceMs(id) ?? nowMs) : -1;
      if (deadMs >= 0 && other.incarnation > member.incarnation) return true;
      if (config.deadNodeReclaimMs > 0 && deadMs > config.deadNodeReclaimMs) return true;
    }
    counters.refused++;
    if (listening && status === "active") this.#c.emit({ type: "conflict", member, other });
    return false;
  }

  #memberAtNewAddress(
    name: string,
    fields: AliveFields,
    bytes: Uint8Array,
    port: number,
  ): SwimMember {
    const ip = bytes.slice(fields.ip.start, fields.ip.end);
    const meta = bytes.slice(fields.meta.start, fields.meta.end);
    const versions = readVersions(this.#c.versions, bytes, fields.versions);
    const { incarnation } = fields;
    const address = formatAddress(ip, port);
    return { name, address, ip, port, meta, state: "alive", incarnation, versions };
  }

  #jumpsTooFar(incarnation: number, known: number): boolean {
    if (incarnation - known <= maxIncarnationJump) return false;
    this.#c.counters.incarnationJumps++;
    return true;
  }
}

function sameSpan(bytes: Uint8Array, a: Span, b: Span): boolean {
  if (a.length !== b.length) return false;
  for (let i = 0; i < a.length; i++) {
    if (bytes[a.start + i] !== bytes[b.start + i]) return false;
  }
  return true;
}

function sameContents(a: MemberRecord, b: MemberRecord): boolean {
  return a.address === b.address && sameBytes(a.meta, b.meta) &&
    sameVersions(a.versions, b.versions);
}

function aliveMember(record: MemberRecord): SwimMember {
  const { name, address, ip, port, meta, incarnation, versions } = record;
  return { name, address, ip, port, meta, incarnation, versions, state: stateNames[1]! };
}

function displayName(name: Uint8Array): string {
  try {
    return decodeUtf8(name);
  } catch {
    return "(not readable)";
  }
}

/**
 * Encodes state messages and queues them for broadcast.
 *
 * Broadcasts are keyed by member, so a newer one replaces an older one. They are encoded again
 * instead of copied from the incoming packet, so that only the fields that were understood are
 * passed on.
 */
export class Broadcasts {
  readonly #store: MemberRecordPool;
  readonly #queue: TransmitQueue;

  constructor(store: MemberRecordPool, queue: TransmitQueue) {
    this.#store = store;
    this.#queue = queue;
  }

  /** Broadcasts that a member is alive. */
  alive(record: MemberRecord): void {
    const { bench } = this.#store;
    writeAlive(
      bench.rumour.reset(),
      record.incarnation,
      this.#store.nameBytes(record.nameId),
      record.ip,
      record.port,
      record.meta,
      record.versions,
    );
    this.#queue.add(bench.keep(bench.rumour.view()), record.nameId);
  }

  /** Broadcasts that a member is suspect. */
  suspect(id: number, incarnation: number, from: Uint8Array): void {
    this.#queue.add(this.#verdict(messageType.suspect, id, incarnation, from), id);
  }

  /**
   * Broadcasts that a member is dead, or has left if `from` is the member itself. For `done`, see
   * {@linkcode TransmitQueue.add}.
   */
  dead(id: number, incarnation: number, from: Uint8Array, done?: () => void): void {
    this.#queue.add(this.#verdict(messageType.dead, id, incarnation, from), id, done);
  }

  #verdict(
    type: typeof messageType.suspect | typeof messageType.dead,
    id: number,
    incarnation: number,
    from: Uint8Array,
  ): Uint8Array {
    return this.#store.verdict(id, type, incarnation, from, () => {
      const { bench } = this.#store;
      writeVerdict(bench.rumour.reset(), type, incarnation, this.#store.nameBytes(id), from);
      return bench.keep(bench.rumour.view());
    });
  }
}

/**
 * Announces this node's own state, and refutes accusations (SWIM section 4.2: only a member itself
 * raises its incarnation).
 *
 * An accusation is answered by an alive message with a higher incarnation. That worsens local
 * health, since there was a reason for the suspicion. An accusation at an older incarnation shows
 * that the accuser missed the alive message, which is then repeated. A leave is a dead message that
 * this node sends about itself.
 */
export class Refuter {
  readonly #c: Context;
  readonly #broadcasts: Broadcasts;

  /** Announces this node. */
  constructor(context: Context, broadcasts: Broadcasts) {
    this.#c = context;
    this.#broadcasts = broadcasts;
    broadcasts.alive(this.card);
  }

  /** This node's own record. */
  get card(): MemberRecord {
    return this.#c.table.card(this.#c.selfId);
  }

  /**
   * Handles an alive message about this node at its own address. It is an echo, unless it comes
   * from another node with this name or from this node's run before a crash.
   */
  heard(incarnation: number, sameMeta: boolean, versions: Versions): void {
    if (this.#c.status !== "active" || incarnation < this.card.incarnation) return;
    const echo = incarnation === this.card.incarnation && sameMeta &&
      sameVersions(versions, this.card.versions);
    if (!echo) this.refute(incarnation);
  }

  /** Refutes a suspect, dead or leave message about this node at incarnation `accused`. */
  refute(accused: number): void {
    const c = this.#c;
    const own = this.card.incarnation;
    if (c.status !== "active" || accused < own) return;
    if (accused - own > maxIncarnationJump || accused >= maxIncarnation) {
      c.counters.incarnationJumps++;
      return;
    }
    c.counters.refutations++;
    this.#announce(accused + 1, this.card.meta);
    c.adjustHealth(1);
    c.emit({ type: "incarnation", incarnation: accused + 1, refuting: true });
  }

  /**
   * Rebroadcasts this node's alive message, unless it is still queued, for an accuser that missed
   * it.
   */
  repeat(): void {
    const { status, queue, selfId } = this.#c;
    if (status === "active" && !queue.has(selfId)) this.#broadcasts.alive(this.card);
  }

  /** Announces new metadata. */
  updateMeta(meta: Uint8Array): void {
    const c = this.#c;
    if (this.card.incarnation >= maxIncarnation) return void c.counters.incarnationJumps++;
    this.#announce(this.card.incarnation + 1, meta);
    c.emit({ type: "incarnation", incarnation: this.card.incarnation, refuting: false });
    if (c.listening) c.emit({ type: "updated", member: c.table.snapshot(c.selfId) });
  }

  /** Announces a new address. */
  move(ip: Uint8Array, port: number): void {
    const c = this.#c;
    if (this.card.incarnation >= maxIncarnation) return void c.counters.incarnationJumps++;
    this.#announce(this.card.incarnation + 1, this.card.meta, ip, port);
    c.emit({ type: "incarnation", incarnation: this.card.incarnation, refuting: false });
    if (c.listening) c.emit({ type: "updated", member: c.table.snapshot(c.selfId) });
  }

  /**
   * Announces that this node leaves. `sent` is called, possibly at once, when the broadcast is
   * complete.
   */
  leave(sent: () => void): void {
    const { table, selfId, store, queue, nowMs } = this.#c;
    const incarnation = table.incarnation(selfId);
    table.judge(selfId, incarnation, stateOf.left, nowMs);
    this.#broadcasts.dead(selfId, incarnation, store.nameBytes(selfId), sent);
    // With no other members, the broadcast would never complete.
    if (table.live === 0) queue.remove(selfId);
  }

  #announce(incarnation: number, meta: Uint8Array, ip = this.card.ip, port = this.card.port): void {
    const { table, store, selfId, nowMs } = this.#c;
    const { versions } = this.card;
    const name = store.nameBytes(selfId);
    const record = store.hold(name, 0, name.length, ip, port, meta, versions, incarnation);
    table.describe(record);
    table.judge(selfId, incarnation, stateOf.alive, nowMs);
    this.#broadcasts.alive(record);
  }
}
