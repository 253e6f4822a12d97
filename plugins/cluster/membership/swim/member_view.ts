/**
 * The one answer to "is this node alive?": what gossip says, unless a link shows otherwise.
 *
 * All member states and member events of a node come from here. A member for which a witness speaks
 * (witnesses.ts) is taken over from gossip, until gossip has it alive again.
 */
import {
  type Host,
  LazyTimer,
  type MemberEvent,
  type Peers,
  slowdownOf,
} from "../../../../core/mod.ts";
import type { Layer, LayerMember } from "./layer.ts";
import type { NonGossipers } from "./non_gossipers.ts";
import { generationOf } from "./tags.ts";
import { isLive, type MemberReport, Witnesses } from "./witnesses.ts";

/** How long a dial-out member has to notice that its links are dead and to dial again, in ms. */
const redialMs = 10_000;
/** How long a member stays alive after this node has lost its witnesses, which may restart, in ms. */
const unwitnessedMs = 30_000;

/** A member whose state comes from links. */
interface LinkedMember extends LayerMember {
  readonly dialsOut: boolean;
  readonly isGossipOff?: true | undefined;
  /** When it fails, or is reaped if it is gone. Infinity while a witness has it alive. */
  readonly dueMs: number;
}

interface MemberViewDependencies {
  readonly host: Host;
  readonly self: string;
  readonly peers: Peers;
  readonly limits: MemberLimits;
  readonly nonGossipers: Pick<NonGossipers, "has">;
  layer(): Layer;
  isLeaving(): boolean;
  changed(type: MemberEvent["type"], member: LayerMember): void;
}

/** The settings of the `swim` plugin that apply to all members. */
export interface MemberLimits {
  readonly maxMembers: number;
  readonly reconnectTimeout: number;
  readonly tombstoneTimeout: number;
}

/** Combines gossip with the reports of witnesses. */
export class MemberView implements Disposable {
  readonly witnesses: Witnesses;
  readonly #deps: MemberViewDependencies;
  readonly #linked = new Map<string, LinkedMember>();
  readonly #timer: LazyTimer;
  #isDialOut = false;

  constructor(deps: MemberViewDependencies) {
    this.#deps = deps;
    this.#timer = new LazyTimer(deps.host, () => this.#expire());
    this.witnesses = new Witnesses({
      ...deps,
      isDialOut: () => this.#isDialOut,
      changed: (id) => this.#refresh(id),
    });
  }

  members(): LayerMember[] {
    const gossiped = this.#deps.layer().members().filter(({ name }) => this.followsGossip(name));
    return [...gossiped, ...this.#linked.values()];
  }

  member(id: string): LayerMember | undefined {
    return this.#linked.get(id) ?? this.#gossiped(id);
  }

  stateOf(id: string): LayerMember["state"] | undefined {
    return this.followsGossip(id) ? this.#deps.layer().stateOf(id) : this.#linked.get(id)?.state;
  }

  /** True if gossip decides about this node. */
  followsGossip(id: string): boolean {
    return this.#isDialOut ? id === this.#deps.self : !this.#linked.has(id);
  }

  dialsOut(id: string): boolean {
    return id === this.#deps.self ? this.#isDialOut : this.#linked.get(id)?.dialsOut === true;
  }

  /** True for a node that has turned gossip off. It has a state, but is not listed. */
  isGossipOff(id: string): boolean {
    return this.#deps.nonGossipers.has(id) || this.#linked.get(id)?.isGossipOff === true;
  }

  /** Switches this node between gossip and membership through links. */
  setDialOut(isDialOut: boolean): void {
    if (isDialOut === this.#isDialOut) return;
    const { self } = this.#deps;
    const others = this.members().filter(({ name }) => name !== self);
    this.#isDialOut = isDialOut;
    for (const member of others) {
      this.#takeOver(member);
      this.#refresh(member.name);
    }
    this.witnesses.reports.update(self);
  }

  /** Handles an event of gossip. */
  gossipChanged(type: MemberEvent["type"], member: LayerMember): void {
    const { name } = member;
    const wasSuspected = this.witnesses.isAsked(name);
    this.witnesses.gossipChanged(name);
    if (this.#isDialOut) return;
    if (type === "failed") this.#doubtFailure(member, wasSuspected);
    if (this.#linked.has(name)) this.#refresh(name);
    else this.#deps.changed(type, member);
  }

  /** See `Membership.forceLeave`. */
  forceLeave(id: string, prune: boolean): void {
    const member = this.#linked.get(id);
    if (member === undefined || member.state === "alive") return;
    this.witnesses.markLeft(id);
    this.witnesses.reports.flush();
    const left = this.#gone(member, "left");
    this.#show(member, left);
    if (prune) this.#reap(left);
  }

  [Symbol.dispose](): void {
    this.#linked.clear();
    this.#timer[Symbol.dispose]();
    this.witnesses[Symbol.dispose]();
  }

  #gossiped(id: string): LayerMember | undefined {
    return this.#isDialOut && id !== this.#deps.self ? undefined : this.#deps.layer().member(id);
  }

  /**
   * Keeps a member as a suspect if a link may yet show that it is alive. A verdict from across a cut
   * between two other sites can arrive without a suspicion before it.
   */
  #doubtFailure(member: LayerMember, wasSuspected: boolean): void {
    const { name } = member;
    if (this.#linked.has(name)) return;
    const suspect: LayerMember = { ...member, state: "suspect" };
    if (this.witnesses.best(name)?.state === "alive") this.#takeOver(suspect);
    else if (this.witnesses.awaitsAnswer(name)) {
      this.#takeOver(suspect);
      if (!wasSuspected) this.#deps.changed("suspected", suspect);
    }
  }

  #takeOver(member: LayerMember): void {
    const linked: LinkedMember = { ...member, dialsOut: false, dueMs: Infinity };
    const { state } = member;
    const isGone = state === "dead" || state === "left";
    this.#linked.getOrInsert(member.name, isGone ? this.#gone(linked, state) : linked);
  }

  #refresh(id: string): void {
    const report = this.witnesses.best(id);
    const linked = this.#linked.get(id);
    if (linked === undefined && report?.state !== "alive") return;
    const gossiped = this.#gossiped(id);
    const isUndecided = gossiped?.state === "dead" && report?.state !== "alive";
    if (isUndecided && this.witnesses.awaitsAnswer(id)) return;
    if (gossiped !== undefined && prevails(gossiped, report, linked)) {
      if (linked === undefined) return;
      this.#linked.delete(id);
      this.witnesses.forget(id);
      this.#announce(linked, gossiped);
    } else if (report?.state === "alive") {
      if (linked === undefined && this.#linked.size >= this.#deps.limits.maxMembers) return;
      this.#show(linked ?? gossiped, { ...report, name: id, sinceMs: 0, dueMs: Infinity });
    } else this.#show(linked, this.#unconfirmed(linked!, report));
  }

  /** Returns the next state of a member that no witness has alive. */
  #unconfirmed(member: LinkedMember, report: MemberReport | undefined): LinkedMember {
    const { host } = this.#deps;
    const state = report === undefined || isLater(member, report) ? undefined : report.state;
    if (state === "left" && member.state !== "left") return this.#gone(member, "left");
    if (!isLive(member)) return member;
    if (state === "dead") return this.#gone(member, "dead");
    const waitMs = slowdownOf(host) * (state === "suspect" ? redialMs : unwitnessedMs);
    const dueMs = Math.min(member.dueMs, host.now() + waitMs);
    return { ...member, state: state ?? member.state, dueMs };
  }

  #gone(member: LinkedMember, state: "dead" | "left"): LinkedMember {
    const { host, limits } = this.#deps;
    const keptMs = state === "dead" ? limits.reconnectTimeout : limits.tombstoneTimeout;
    return { ...member, state, dueMs: host.now() + keptMs };
  }

  #show(before: LayerMember | undefined, next: LinkedMember): void {
    const sinceMs = before?.state === next.state ? before.sinceMs : this.#deps.host.now();
    const member: LinkedMember = { ...next, sinceMs };
    this.#linked.set(member.name, member);
    if (member.dueMs < Infinity) this.#timer.by(member.dueMs);
    this.#announce(before, member);
  }

  #announce(before: LayerMember | undefined, after: LayerMember): void {
    const type = changeOf(before, after);
    if (type !== undefined) this.#deps.changed(type, after);
  }

  #expire(): void {
    const nowMs = this.#deps.host.now();
    for (const member of this.#linked.values()) {
      if (member.dueMs === Infinity) continue;
      if (member.dueMs > nowMs) this.#timer.by(member.dueMs);
      else if (isLive(member)) this.#show(member, this.#gone(member, "dead"));
      else this.#reap(member);
    }
  }

  #reap(member: LinkedMember): void {
    this.#linked.delete(member.name);
    this.witnesses.forget(member.name);
    this.#deps.changed("reaped", member);
  }
}

/** True if gossip knows a member at least as well as its witnesses. */
function prevails(
  gossiped: LayerMember,
  report: MemberReport | undefined,
  linked: LinkedMember | undefined,
): boolean {
  if (report?.state === "alive") {
    return isLater(gossiped, report) || isLive(gossiped) && !report.dialsOut;
  }
  if (linked === undefined || isLater(gossiped, linked)) return true;
  return !isLater(linked, gossiped) && (gossiped.state === "alive" || !linked.dialsOut);
}

/** True if the first describes a later process of the node than the second. */
function isLater(one: LayerMember | MemberReport, other: LayerMember | MemberReport): boolean {
  return (generationOf(one) ?? 0) > (generationOf(other) ?? Infinity);
}

function changeOf(
  before: LayerMember | undefined,
  after: LayerMember,
): MemberEvent["type"] | undefined {
  if (before?.state === after.state) {
    const isSame = before.address === after.address &&
      JSON.stringify(before.tags) === JSON.stringify(after.tags);
    return isSame ? undefined : "updated";
  }
  if (after.state === "dead") return "failed";
  if (after.state === "left") return "left";
  if (before === undefined || before.state === "left") return "joined";
  return before.state === "alive" ? "suspected" : "recovered";
}
