/**
 * Serf's member list, which combines SWIM's member states with join and leave intents.
 *
 * SWIM reports whether a member is present. Intents, ordered by Lamport time, tell whether it meant
 * to go. A member that goes after a leave intent has *left*; one that goes without has *failed* and
 * is worth reconnecting to. A member that SWIM reports as left has left, with or without an intent.
 *
 * Intents and SWIM events may arrive in any order:
 *
 * - An intent about an unknown member is buffered for a while.
 * - A leave after a failure changes failed to left.
 * - A join that is newer than a leave cancels the leave.
 * - At equal times a leave outranks a join, whichever arrived first, so that all members agree.
 *   Serf takes the first; a live member then refutes with a later time, so none is stuck.
 *
 * Failed and left members are kept for a day by default, so that stale gossip cannot revive them
 * and partitions can heal.
 */
import { sameBytes } from "../bytes.ts";
import type { MemberState, SwimMember } from "../swim/table.ts";
import type { SerfConfig } from "./config.ts";
import type { SerfMember, SerfMemberChange, SerfStatus } from "./context.ts";
import { decodeTags, type IntentMessage, type Tags } from "./wire/messages.ts";

interface Entry {
  swim: SwimMember;
  status: SerfStatus;
  suspect: boolean;
  time: number;
  /** True if the newest intent was a leave. */
  leave: boolean;
  /** True if the member is to be removed as soon as it has left. */
  prune: boolean;
  sinceMs: number;
  view: SerfMember | undefined;
  tags: Tags | undefined;
}

interface Intent {
  readonly time: number;
  readonly leave: boolean;
  readonly atMs: number;
}

/** The most pruned names that are remembered. */
const maxPruned = 4096;

/**
 * The result of an intent: stale, new (to be rebroadcast), or a false leave of this node (to be
 * refuted).
 */
export type IntentResult = "old" | "news" | "refute";

/** The members of one machine. */
export class Members {
  readonly #self: string;
  readonly #config: SerfConfig;
  readonly #emit: (type: SerfMemberChange, member: SerfMember) => void;
  readonly #entries: Map<string, Entry> = new Map();
  /** Failed and left members, in the order in which they went. */
  readonly #gone: Map<string, Entry> = new Map();
  readonly #intents: Map<string, Intent> = new Map();
  /** The addresses of failed members that have been reaped, by name. */
  readonly #reapedAddresses: Map<string, string> = new Map();
  /** Names that were pruned and have not returned, the oldest first. */
  readonly #pruned: Set<string> = new Set();
  #failed = 0;

  /**
   * @param self this node's name.
   * @param emit called for each member change.
   */
  constructor(
    self: string,
    config: SerfConfig,
    emit: (type: SerfMemberChange, member: SerfMember) => void,
  ) {
    this.#self = self;
    this.#config = config;
    this.#emit = emit;
  }

  /** Members in any state, this node included. */
  get size(): number {
    return this.#entries.size;
  }

  /** Members that are alive or leaving, this node included. */
  get present(): number {
    return this.#entries.size - this.#gone.size;
  }

  /** The number of failed members. */
  get failed(): number {
    return this.#failed;
  }

  /** The number of members that left. */
  get left(): number {
    return this.#gone.size - this.#failed;
  }

  /** The number of buffered intents about unknown members. */
  get intents(): number {
    return this.#intents.size;
  }

  /** Returns a member by name. */
  get(name: string): SerfMember | undefined {
    const entry = this.#entries.get(name);
    return entry === undefined ? undefined : snapshotOf(entry);
  }

  /** Yields all members, in the order in which they joined. */
  *all(): IterableIterator<SerfMember> {
    for (const entry of this.#entries.values()) yield snapshotOf(entry);
  }

  /** The time of the newest intent about each member. */
  statusTimes(): Map<string, number> {
    const times = new Map<string, number>();
    for (const [name, entry] of this.#entries) times.set(name, entry.time);
    return times;
  }

  /** Returns the names of the members that left. */
  leftNames(): string[] {
    const names: string[] = [];
    for (const [name, entry] of this.#gone) if (entry.status === "left") names.push(name);
    return names;
  }

  /** True if a leave intent is buffered for this unknown member. */
  isSaidToHaveLeft(name: string): boolean {
    return this.#intents.get(name)?.leave === true;
  }

  /** Whether a name was pruned, and has not returned since. */
  wasPruned(name: string): boolean {
    return this.#pruned.has(name);
  }

  /** Handles a member that SWIM reports as alive: new, returned or updated. */
  handlePresent(member: SwimMember, nowMs: number): void {
    const { name } = member;
    const known = this.#entries.get(name);
    if (known === undefined) {
      const intent = this.#intents.get(name);
      this.#intents.delete(name);
      this.#reapedAddresses.delete(name);
      this.#pruned.delete(name);
      const entry: Entry = {
        swim: member,
        status: intent?.leave ? "leaving" : "alive",
        suspect: member.state === "suspect",
        time: intent?.time ?? 0,
        leave: intent?.leave ?? false,
        prune: false,
        sinceMs: nowMs,
        view: undefined,
        tags: undefined,
      };
      this.#entries.set(name, entry);
      this.#evictIfFull();
      return this.#emit("joined", snapshotOf(entry));
    }
    const changed = updateEntry(known, member);
    if (known.status !== "failed" && known.status !== "left") {
      if (changed) this.#emit("updated", snapshotOf(known));
      return;
    }
    const recovered = known.status === "failed";
    this.#removeFromGone(known);
    known.status = "alive";
    known.suspect = member.state === "suspect";
    known.prune = false;
    known.sinceMs = nowMs;
    known.view = undefined;
    this.#emit(recovered ? "recovered" : "joined", snapshotOf(known));
  }

  /** Handles the start or end of a SWIM suspicion. */
  handleSuspicion(member: SwimMember, suspect: boolean, nowMs: number): void {
    const entry = this.#entries.get(member.name);
    if (entry === undefined || this.#gone.has(member.name)) return;
    if (updateEntry(entry, member)) this.#emit("updated", snapshotOf(entry));
    if (entry.suspect === suspect) return;
    entry.suspect = suspect;
    entry.sinceMs = nowMs;
    entry.view = undefined;
    this.#emit(suspect ? "suspected" : "recovered", snapshotOf(entry));
  }

  /**
   * Handles a member that SWIM reports as gone. `left` is true if the member announced that itself.
   */
  handleGone(member: SwimMember, left: boolean, nowMs: number): void {
    const entry = this.#entries.get(member.name);
    if (entry === undefined) return;
    if (entry.status === "left") return;
    updateEntry(entry, member);
    const goesLeft = left || entry.status === "leaving";
    if (entry.status === "failed") {
      if (goesLeft) this.#markLeft(entry, nowMs);
      return;
    }
    entry.suspect = false;
    this.#gone.set(member.name, entry);
    this.#failed++;
    if (goesLeft) return this.#markLeft(entry, nowMs);
    entry.status = "failed";
    entry.sinceMs = nowMs;
    entry.view = undefined;
    this.#emit("failed", snapshotOf(entry));
  }

  /** Handles a join or leave intent. `active` is false if this node is itself leaving. */
  handleIntent(intent: IntentMessage, active: boolean, nowMs: number): IntentResult {
    const { node, time } = intent;
    const leave = intent.kind === "leave";
    const entry = this.#entries.get(node);
    if (entry === undefined) {
      const result = this.#bufferIntent(node, time, leave, nowMs);
      if (result === "news" && leave && intent.prune) this.#notePruned(node);
      return result;
    }
    // Each push/pull raises the time of a leave by one, so here it may be later than the prune's.
    if (leave && intent.prune && entry.status === "left") {
      entry.prune = true;
      this.#erase(entry);
      return "news";
    }
    if (!outranks(time, leave, entry.time, entry.leave)) return "old";
    if (leave && node === this.#self && active) return "refute";
    entry.time = time;
    entry.leave = leave;
    entry.view = undefined;
    if (!leave) {
      if (entry.status === "leaving") {
        entry.status = "alive";
        entry.prune = false;
      }
      return "news";
    }
    entry.prune ||= intent.prune;
    if (entry.status === "alive") entry.status = "leaving";
    else if (entry.status === "failed") this.#markLeft(entry, nowMs);
    return "news";
  }

  /** Removes expired members and intents. */
  reap(nowMs: number): void {
    const { reconnectTimeoutMs, tombstoneMs, intentTimeoutMs } = this.#config;
    for (const entry of this.#gone.values()) {
      const keepMs = entry.status === "failed" ? reconnectTimeoutMs : tombstoneMs;
      if (nowMs - entry.sinceMs > keepMs) this.#erase(entry);
    }
    for (const [name, { atMs }] of this.#intents) {
      if (nowMs - atMs > intentTimeoutMs) this.#intents.delete(name);
    }
  }

  /**
   * Returns the address of a random failed member to reconnect to or, if there is none, of a random
   * reaped one. Usually returns undefined: the probability is chosen so that the whole cluster
   * tries each address about once.
   */
  reconnect(random: () => number): string | undefined {
    const candidates = this.#failed > 0 ? this.#failed : this.#reapedAddresses.size;
    if (candidates === 0 || random() > candidates / Math.max(1, this.present)) return undefined;
    let at = Math.floor(random() * candidates);
    if (this.#failed === 0) return [...this.#reapedAddresses.values()][at];
    for (const entry of this.#gone.values()) {
      if (entry.status === "failed" && at-- === 0) return entry.swim.address;
    }
    return undefined;
  }

  #bufferIntent(node: string, time: number, leave: boolean, nowMs: number): IntentResult {
    const known = this.#intents.get(node);
    if (known !== undefined && !outranks(time, leave, known.time, known.leave)) return "old";
    this.#intents.delete(node); // Keeps the map ordered by age.
    this.#intents.set(node, { time, leave, atMs: nowMs });
    if (this.#intents.size > this.#config.maxIntents) {
      for (const oldest of this.#intents.keys()) {
        this.#intents.delete(oldest);
        break;
      }
    }
    return "news";
  }

  #markLeft(entry: Entry, nowMs: number): void {
    this.#failed--;
    entry.status = "left";
    entry.sinceMs = nowMs;
    entry.view = undefined;
    // Moves the member to the end of the order.
    this.#gone.delete(entry.swim.name);
    this.#gone.set(entry.swim.name, entry);
    this.#emit("left", snapshotOf(entry));
    if (entry.prune) this.#erase(entry);
  }

  #removeFromGone(entry: Entry): void {
    if (this.#gone.delete(entry.swim.name) && entry.status === "failed") this.#failed--;
  }

  #erase(entry: Entry): void {
    const { name, address } = entry.swim;
    this.#removeFromGone(entry);
    this.#entries.delete(name);
    if (entry.prune) this.#notePruned(name);
    if (entry.status === "failed" && this.#config.maxLostAddresses > 0) {
      this.#reapedAddresses.set(name, address);
      if (this.#reapedAddresses.size > this.#config.maxLostAddresses) {
        for (const oldest of this.#reapedAddresses.keys()) {
          this.#reapedAddresses.delete(oldest);
          break;
        }
      }
    }
    this.#emit("reaped", snapshotOf(entry));
  }

  #notePruned(name: string): void {
    this.#pruned.add(name);
    if (this.#pruned.size > maxPruned) this.#pruned.delete(this.#pruned.values().next().value!);
  }

  /** Evicts the member that has been gone longest, if there are too many members. */
  #evictIfFull(): void {
    if (this.#entries.size <= this.#config.maxMembers) return;
    for (const oldest of this.#gone.values()) return this.#erase(oldest);
  }
}

/** True if an intent is newer than another about the same member. */
function outranks(time: number, leave: boolean, known: number, knownLeave: boolean): boolean {
  return time > known || (time === known && time > 0 && leave && !knownLeave);
}

/**
 * Updates an entry from SWIM's member. Returns true if its metadata, address or versions changed.
 */
function updateEntry(entry: Entry, member: SwimMember): boolean {
  const before = entry.swim;
  const metaChanged = !sameBytes(before.meta, member.meta);
  entry.swim = member;
  entry.view = undefined;
  if (metaChanged) entry.tags = undefined;
  return metaChanged || before.address !== member.address ||
    before.versions.some((version, i) => version !== member.versions[i]);
}

function snapshotOf(entry: Entry): SerfMember {
  if (entry.view !== undefined) return entry.view;
  const { name, address, ip, port, meta, incarnation, versions } = entry.swim;
  entry.tags ??= Object.freeze(decodeTags(meta));
  return entry.view = {
    name,
    address,
    ip,
    port,
    tags: entry.tags,
    status: entry.status,
    state: stateOf(entry),
    incarnation,
    versions,
    statusTime: entry.time,
    sinceMs: entry.sinceMs,
  };
}

function stateOf({ status, suspect }: Entry): MemberState {
  if (status === "failed") return "dead";
  if (status === "left") return "left";
  return suspect ? "suspect" : "alive";
}
