/**
 * Tells directly linked nodes what this node knows about other nodes, and collects what they know.
 *
 * A new link gets all reports, and then only changes, so an idle cluster sends nothing. A report is
 * never passed on, and counts only while its link is usable. It therefore needs no expiry.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import { noFields } from "@mycnet/protocols/frame";
import { isNodeId, type NodeDescription } from "@mycnet/protocols/identity";
import {
  codeOf,
  type Host,
  LazyTimer,
  linkDown,
  linkUp,
  peerDown,
  type PeerLink,
  type Peers,
  peerUp,
} from "../../../core/mod.ts";

/** Changes wait this long for each link, in ms, which limits a node to 1,000 batches a second. */
const delayPerLinkMs = 1;
const maxDelayMs = 1000;
/** So many reports fit into the smallest `maxFrameBytes`. */
const pageReports = 64;
const maxReportsPerLink = 10_000;

interface LinkReportsDependencies<T> {
  readonly host: Host;
  readonly peers: Peers;
  /** The message type. The owner passes its messages to {@linkcode LinkReports.receive}. */
  readonly type: number;
  /** True for the peers with which reports are exchanged. */
  includes(peer: NodeDescription): boolean;
  /** The ids of the nodes that a new link to this peer is told about. */
  subjects(peer: string): Iterable<string>;
  /** Returns what a peer is told about a node, if anything. */
  reportFor(peer: string, id: string): T | undefined;
  /** Returns undefined for an invalid report. */
  parse(report: unknown): T | undefined;
  /** Called when the reports about a node may have changed. */
  changed(id: string): void;
}

/** The ids of the nodes that have a report on one link. */
interface LinkState {
  readonly sent: Set<string>;
  readonly received: Set<string>;
}

/** The reports of one kind. */
export class LinkReports<T> implements Disposable {
  readonly #deps: LinkReportsDependencies<T>;
  readonly #links = new Map<PeerLink, LinkState>();
  readonly #received = new Map<string, Map<PeerLink, T>>();
  readonly #unsent = new Set<string>();
  /** The links that were too full for a message. Both ends repeat all their reports. */
  readonly #behind = new Set<PeerLink>();
  readonly #owned = new DisposableStack();
  readonly #timer: LazyTimer;

  constructor(deps: LinkReportsDependencies<T>) {
    this.#deps = deps;
    this.#timer = this.#owned.use(new LazyTimer(deps.host, () => this.flush()));
  }

  /** Starts the exchange. Peers that are linked already are asked to repeat their reports. */
  start(): void {
    const { host, peers } = this.#deps;
    const adopt = (link: PeerLink | undefined): void => {
      if (link === undefined || this.#links.has(link) || !this.#add(link)) return;
      this.#send(link, { repeat: true });
    };
    this.#owned.use(host.on(linkUp, (link) => void this.#add(link)));
    this.#owned.use(host.on(linkDown, ({ link }) => {
      this.#remove(link);
      adopt(peers.link(link.peer.id));
    }));
    this.#owned.use(host.on(peerUp, ({ id }) => {
      adopt(peers.link(id));
      this.#review(id);
    }));
    this.#owned.use(host.on(peerDown, ({ peer }) => this.#review(peer.id)));
    for (const link of peers.links()) adopt(link);
  }

  /** Returns the current reports about a node, by the id of their reporter. */
  about(id: string): Map<string, T> {
    const reports = new Map<string, T>();
    for (const [link, report] of this.#received.get(id) ?? []) {
      if (link.usable) reports.set(link.peer.id, report);
    }
    return reports;
  }

  /** Returns the links to a peer that carry reports. */
  linksTo(peer: string): PeerLink[] {
    return this.#links.keys().filter((it) => it.peer.id === peer).toArray();
  }

  /** Schedules the changed report about a node for all peers. */
  update(id: string): void {
    if (this.#owned.disposed) return;
    this.#unsent.add(id);
    const delayMs = Math.min(maxDelayMs, delayPerLinkMs * this.#links.size);
    this.#timer.by(this.#deps.host.now() + delayMs);
  }

  /** Sends the scheduled reports now. */
  flush(): void {
    const ids = [...this.#unsent];
    this.#unsent.clear();
    for (const link of this.#links.keys()) this.#sendReports(link, ids);
    for (const link of [...this.#behind]) {
      this.#behind.delete(link);
      if (this.#links.has(link) && this.#send(link, { repeat: true })) this.#sendAll(link);
    }
  }

  /** Sends a peer all its reports again, and withdraws those that it no longer gets. */
  repeatTo(peer: string): void {
    for (const link of this.linksTo(peer)) this.#sendAll(link);
  }

  /** Handles a message. @throws if it is malformed. */
  receive(link: PeerLink, body: Uint8Array): void {
    const state = this.#links.get(link) ?? this.#add(link);
    if (state === undefined) return;
    const { repeat, reports = [] } = decode(body) as { repeat?: true; reports?: unknown[][] };
    if (repeat) this.#sendAll(link);
    for (const [id, value] of reports.slice(0, pageReports)) {
      if (!isNodeId(id)) continue;
      const report = value === null ? undefined : this.#deps.parse(value);
      if (report === undefined) this.#withdraw(link, state, id);
      else if (state.received.size < maxReportsPerLink || state.received.has(id)) {
        state.received.add(id);
        this.#received.getOrInsertComputed(id, () => new Map()).set(link, report);
        this.#deps.changed(id);
      }
    }
  }

  /** Withdraws this node's reports. */
  [Symbol.dispose](): void {
    this.#owned.dispose();
    for (const [link, { sent }] of this.#links) this.#sendReports(link, [...sent]);
    this.#links.clear();
  }

  #add(link: PeerLink): LinkState | undefined {
    if (!this.#deps.includes(link.peer) || link.info.via !== undefined) return undefined;
    const state: LinkState = { sent: new Set(), received: new Set() };
    this.#links.set(link, state);
    this.#sendAll(link);
    return state;
  }

  #remove(link: PeerLink): void {
    const state = this.#links.get(link);
    if (state === undefined) return;
    this.#links.delete(link);
    for (const id of state.received) this.#withdraw(link, state, id);
  }

  #withdraw(link: PeerLink, { received }: LinkState, id: string): void {
    if (!received.delete(id)) return;
    const reports = this.#received.get(id)!;
    reports.delete(link);
    if (reports.size === 0) this.#received.delete(id);
    this.#deps.changed(id);
  }

  /** Handles a peer whose reports have started or ceased to count. */
  #review(peer: string): void {
    if (this.#received.size === 0) return;
    for (const link of this.linksTo(peer)) {
      for (const id of this.#links.get(link)?.received ?? []) this.#deps.changed(id);
    }
  }

  #sendAll(link: PeerLink): void {
    const subjects = new Set(this.#deps.subjects(link.peer.id));
    this.#sendReports(link, subjects.union(this.#links.get(link)!.sent));
  }

  #sendReports(link: PeerLink, ids: Iterable<string>): void {
    const { sent } = this.#links.get(link)!;
    const reports: [string, T | null][] = [];
    for (const id of ids) {
      if (id === link.peer.id) continue;
      const report = this.#owned.disposed ? undefined : this.#deps.reportFor(link.peer.id, id);
      if (report !== undefined || sent.has(id)) reports.push([id, report ?? null]);
      if (report === undefined) sent.delete(id);
      else sent.add(id);
    }
    while (reports.length > 0) {
      const page = reports.splice(0, pageReports);
      if (this.#send(link, { reports: page })) continue;
      for (const [id] of page) sent.add(id); // So that a withdrawal is repeated too.
    }
  }

  /** Returns false if the link is full or closing. The successor of a link gets all reports. */
  #send(link: PeerLink, message: object): boolean {
    try {
      link.send(this.#deps.type, noFields, encode(message));
      return true;
    } catch (error) {
      if (codeOf(error) === "overloaded" && !this.#owned.disposed) {
        this.#behind.add(link);
        this.#timer.by(this.#deps.host.now() + maxDelayMs);
      }
      return false;
    }
  }
}
