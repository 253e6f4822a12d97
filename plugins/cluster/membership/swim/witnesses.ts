/**
 * Collects what links show about members, first-hand and from directly linked nodes.
 *
 * This node is a witness for a peer that says that it can only dial out, and for one whose link
 * answers although gossip has given it up or keeps doubting it. It reports both kinds to its peers. A
 * dial-out peer hears no gossip, so it also gets a report about every member of the gossip.
 */
import { messageTypes } from "@mycnet/protocols/frame";
import { z } from "zod";
import { type Host, LazyTimer, peerDown, type Peers, peerUp } from "../../../../core/mod.ts";
import { LinkReports } from "../../../shared/network/link_reports.ts";
import type { PingedLink } from "../../../shared/network/pinged_link.ts";
import { FalseSuspicions } from "./false_suspicions.ts";
import type { Layer, LayerMember } from "./layer.ts";
import type { NonGossipers } from "./non_gossipers.ts";
import { generationOf, maxMetaBytes } from "./tags.ts";

/** How long a link has to answer, and a node that has returned has to rejoin the gossip, in ms. */
const answerMs = 2000;
/** How long gossip's verdict waits for a link's answer, in ms. It is the timeout of one ping. */
const graceMs = 500;

const reportSchema = z.object({
  address: z.string().max(64).regex(/^(\[[0-9a-f:.]+\]|[\d.]+):\d{1,5}$/i),
  tags: z.record(z.string(), z.string())
    .refine((it) => Object.entries(it).join().length <= maxMetaBytes),
  incarnation: z.int().min(0),
  /** `suspect`: the witness has lost its link. */
  state: z.enum(["alive", "left", "dead", "suspect"]),
  dialsOut: z.boolean(),
  /** The node runs, but has turned gossip off. */
  isGossipOff: z.literal(true).optional(),
});

/** What one witness says about a member. */
export type MemberReport = Readonly<z.output<typeof reportSchema>>;

interface WitnessesDependencies {
  readonly host: Host;
  readonly self: string;
  readonly peers: Peers;
  readonly nonGossipers: Pick<NonGossipers, "has">;
  layer(): Layer;
  /** True while this node can only dial out. */
  isDialOut(): boolean;
  isLeaving(): boolean;
  /** Called when the best report about a member may have changed. */
  changed(id: string): void;
}

/** The reports of this node and of its peers. */
export class Witnesses implements Disposable {
  readonly reports: LinkReports<MemberReport>;
  /** The linked peers that can only dial out. */
  readonly dialOutPeers: Set<string> = new Set();
  readonly #deps: WitnessesDependencies;
  readonly #own = new Map<string, MemberReport>();
  /** For linked members that gossip doubts: the time after which bytes count as an answer. */
  readonly #askedAtMs = new Map<string, number>();
  readonly #falseSuspicions = new FalseSuspicions();
  readonly #owned = new DisposableStack();
  readonly #timer: LazyTimer;

  constructor(deps: WitnessesDependencies) {
    const { host, peers } = this.#deps = deps;
    this.#timer = this.#owned.use(new LazyTimer(host, () => this.#checkAnswers()));
    this.reports = this.#owned.use(
      new LinkReports({
        host,
        peers,
        type: messageTypes["node.members"],
        includes: ({ type }) => type !== "hyphae",
        subjects: (peer) => this.#subjects(peer),
        reportFor: (peer, id) => this.#reportFor(peer, id),
        parse: (report) => reportSchema.safeParse(report).data,
        changed: (id) => this.review(id),
      }),
    );
  }

  start(): void {
    const { host } = this.#deps;
    this.#owned.use(host.on(peerUp, ({ id }) => this.#askIfDoubted(id)));
    this.#owned.use(host.on(peerDown, ({ peer: { id }, left }) => {
      this.#askedAtMs.delete(id);
      if (left) this.markLeft(id);
      this.review(id);
    }));
    this.reports.start();
  }

  /** Returns the most telling report about the latest process of a member. */
  best(id: string): MemberReport | undefined {
    let best = this.#own.get(id);
    for (const report of this.reports.about(id).values()) {
      if (best === undefined || outweighs(report, best)) best = report;
    }
    return best;
  }

  /** True if gossip doubts a member to which this node has a link. */
  isAsked(id: string): boolean {
    return this.#askedAtMs.has(id);
  }

  /** True while the link to a doubted member still has time to answer. */
  awaitsAnswer(id: string): boolean {
    return this.#deps.host.now() < (this.#askedAtMs.get(id) ?? -Infinity) + graceMs;
  }

  /** Handles a change of a member in gossip. It does not call `changed`. */
  gossipChanged(id: string): void {
    if (this.dialOutPeers.size > 0 || this.#deps.isDialOut()) this.reports.update(id);
    if (id === this.#deps.self) return;
    this.#countIfRefuted(id);
    this.#askIfDoubted(id);
    this.#observe(id);
  }

  /** Reports that a member for which this node is a witness has left. */
  markLeft(id: string): void {
    const own = this.#own.get(id);
    if (own !== undefined) this.#setOwn(id, { ...own, state: "left" });
  }

  /** Withdraws this node's report, unless it vouches for the member in advance. */
  forget(id: string): void {
    this.#setOwn(id, this.#vouching(id));
  }

  [Symbol.dispose](): void {
    this.#owned.dispose();
  }

  /** Updates the reports about a member. */
  review(id: string): void {
    if (id === this.#deps.self) return;
    this.#observe(id);
    this.#deps.changed(id);
  }

  /** Pings a doubted member at once. A dormant link to a dead host would look usable for seconds. */
  #askIfDoubted(id: string): void {
    const { host, peers, layer } = this.#deps;
    const link: PingedLink | undefined = peers.link(id);
    const member = link && layer().member(id);
    if (link === undefined || member === undefined || !isDoubted(member, link)) {
      return void this.#askedAtMs.delete(id);
    }
    this.#askedAtMs.getOrInsert(id, host.now());
    link.wake?.();
    if (!isLive(member)) this.#timer.by(host.now() + answerMs);
    const isDecisive = member.state === "dead" || this.#falseSuspicions.isFrequent(id);
    if (isDecisive && this.awaitsAnswer(id)) this.#timer.by(this.#askedAtMs.get(id)! + graceMs);
  }

  /** Counts a doubt that gossip has dropped, if the member's link has answered meanwhile. */
  #countIfRefuted(id: string): void {
    const { host, layer } = this.#deps;
    if (!this.#hasAnswered(id) || layer().stateOf(id) !== "alive") return;
    this.#falseSuspicions.add(id, host.now());
    this.#timer.by(this.#falseSuspicions.nextMs);
  }

  #hasAnswered(id: string): boolean {
    const askedAtMs = this.#askedAtMs.get(id);
    if (askedAtMs === undefined) return false;
    const link: PingedLink | undefined = this.#deps.peers.link(id);
    return (link?.heardAtMs ?? -Infinity) > askedAtMs;
  }

  #checkAnswers(): void {
    for (const [id, askedAtMs] of this.#askedAtMs) {
      const waitsMs = this.awaitsAnswer(id) ? graceMs : answerMs;
      if (askedAtMs + waitsMs > this.#deps.host.now()) this.#timer.by(askedAtMs + waitsMs);
      if (!this.awaitsAnswer(id)) this.review(id);
    }
    for (const id of this.#falseSuspicions.expire(this.#deps.host.now())) {
      if (this.#deps.layer().stateOf(id) === "alive") this.forget(id);
      this.review(id);
    }
    this.#timer.by(this.#falseSuspicions.nextMs);
  }

  /** Updates this node's own report about a member. */
  #observe(id: string): void {
    const said = this.reports.about(id).get(id);
    const dialsOut = said?.dialsOut === true;
    if (dialsOut !== this.dialOutPeers.has(id)) {
      if (dialsOut) this.dialOutPeers.add(id);
      else this.dialOutPeers.delete(id);
      this.reports.repeatTo(id);
    }
    this.#setOwn(id, dialsOut ? said : this.#answering(id) ?? this.#vouching(id) ?? this.#lost(id));
  }

  /** Returns a report for a member that gossip has given up, if its link has answered. */
  #answering(id: string): MemberReport | undefined {
    const member = this.#hasAnswered(id) ? this.#deps.layer().member(id) : undefined;
    return member === undefined || isLive(member) ? undefined : this.#aliveReport(member);
  }

  /** Returns a report for a member that gossip keeps doubting, until its link fails to answer. */
  #vouching(id: string): MemberReport | undefined {
    if (!this.#falseSuspicions.isFrequent(id)) return undefined;
    const member = this.#deps.layer().member(id);
    if (member === undefined || member.state === "left") return undefined;
    const isSilent = this.isAsked(id) && !this.#hasAnswered(id) && !this.awaitsAnswer(id);
    return isSilent ? undefined : this.#aliveReport(member);
  }

  /** Returns undefined without a link. */
  #aliveReport(member: LayerMember): MemberReport | undefined {
    const id = member.name;
    const link = this.#deps.peers.link(id);
    if (link === undefined) return undefined;
    const tags = { ...member.tags, gen: link.peer.generation.toString(36) };
    // Each refutation raises the incarnation, which is not worth a new report to every peer.
    const own = this.#own.get(id);
    const { incarnation } = own?.state === "alive" ? own : member;
    const report: MemberReport = { ...reportOf(member), tags, incarnation, state: "alive" };
    return this.#deps.nonGossipers.has(id) ? { ...report, isGossipOff: true } : report;
  }

  /** Returns what remains of this node's report once it has no evidence. */
  #lost(id: string): MemberReport | undefined {
    const own = this.#own.get(id);
    if (own?.state !== "alive") return own;
    return { ...own, state: own.dialsOut ? "suspect" : "dead" };
  }

  #setOwn(id: string, report: MemberReport | undefined): void {
    if (JSON.stringify(report) === JSON.stringify(this.#own.get(id))) return;
    if (report === undefined) this.#own.delete(id);
    else this.#own.set(id, report);
    this.reports.update(id);
  }

  *#subjects(peer: string): Iterable<string> {
    const { self, layer } = this.#deps;
    yield self;
    for (const [id, report] of this.#own) if (isLive(report)) yield id;
    if (this.dialOutPeers.has(peer)) yield* layer().members().filter(isLive).map((it) => it.name);
  }

  #reportFor(peer: string, id: string): MemberReport | undefined {
    const { self, layer, isDialOut, isLeaving } = this.#deps;
    const own = this.#own.get(id);
    const isShared = isDialOut() ? id === self : this.dialOutPeers.has(peer);
    const member = own === undefined && isShared ? layer().member(id) : undefined;
    if (member === undefined) return own;
    if (id !== self) return reportOf(member);
    return { ...reportOf(member), state: isLeaving() ? "left" : "alive", dialsOut: isDialOut() };
  }
}

/** True for a member that is alive or only suspected. */
export function isLive({ state }: Pick<LayerMember, "state">): boolean {
  return state === "alive" || state === "suspect";
}

/** A drained node has left although its link answers. A later process of it has not. */
function isDoubted(member: LayerMember, { peer }: PingedLink): boolean {
  if (member.state === "left") return peer.generation > (generationOf(member) ?? Infinity);
  return member.state !== "alive";
}

/** Suspicions are left out: gossip decides how they end. */
function reportOf({ address, tags, incarnation, state }: LayerMember): MemberReport {
  const shown = state === "suspect" ? "alive" : state;
  return { address, tags: { ...tags }, incarnation, state: shown, dialsOut: false };
}

const weights: Readonly<Record<MemberReport["state"], number>> = {
  alive: 3,
  left: 2,
  suspect: 1,
  dead: 0,
};

function outweighs(report: MemberReport, other: MemberReport): boolean {
  const order = (generationOf(report) ?? 0) - (generationOf(other) ?? 0) ||
    weights[report.state] - weights[other.state] ||
    Number(report.isGossipOff ?? false) - Number(other.isGossipOff ?? false) ||
    Number(report.dialsOut) - Number(other.dialsOut) ||
    report.incarnation - other.incarnation;
  return order > 0;
}
