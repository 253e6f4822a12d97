/** The dialler's side of the paths to one peer: it probes them, and moves the links. */
import { type LinkMove, PathSelector, type PlacedLink } from "@mycnet/protocols/paths";
import type { PathReport } from "@mycnet/protocols/resume";
import {
  backoffMs,
  LazyTimer,
  type PathInfo,
  textOf,
  type Timer,
  withTimeout,
} from "../../../../core/mod.ts";
import { reasonLine } from "./channel.ts";
import type { PathsContext } from "./context.ts";
import { LinkGroup, type ResumableLink, type RouteChange } from "./group.ts";
import { moveLink } from "./move.ts";
import { networksOf, pathKeyOf } from "./networks.ts";
import { endsOf, Path } from "./path.ts";
import { RelayTrials } from "./relays.ts";
import { StallDetector } from "./stall.ts";

/** The time between searches for new networks, and between reports to the acceptor. */
const discoverMs = 30_000;
const reportMs = 1000;
const retry = { initial: 100, cap: 30_000, least: 0.5 };

/** The path that a link is on, and its move in progress, if any. */
interface Placement {
  path: string;
  move?: { readonly to: Path; readonly cancel: AbortController } | undefined;
  failures: number;
  /** The target and the error of the latest move, if it has failed. */
  failedMove?: { readonly to: string; readonly reason: string } | undefined;
  retryAtMs: number;
  /** The link's byte count at the last report. */
  bytes: number;
  readonly stall: StallDetector;
}

type Placed = PlacedLink & { readonly member: ResumableLink };

/** Manages the paths to a peer while there is regular traffic. */
export class DialledPaths implements Disposable {
  readonly group: LinkGroup;
  readonly #context: PathsContext;
  readonly #id: string;
  readonly #changed: (change: RouteChange) => void;
  readonly #selector: PathSelector;
  readonly #relays: RelayTrials;
  readonly #paths = new Map<string, Path>();
  readonly #placements = new WeakMap<ResumableLink, Placement>();
  readonly #timer: LazyTimer;
  #soon: Timer | undefined;
  /** Present while there is traffic. */
  #active: AbortController | undefined;
  #trafficAtMs = 0;
  #discoverAtMs = -Infinity;
  #reportedAtMs = 0;
  /** When the next tick is due. Undefined while nothing is probed. */
  #dueMs: number | undefined;
  #probed = false;

  constructor(context: PathsContext, id: string, changed: (change: RouteChange) => void) {
    this.#context = context;
    this.#id = id;
    this.#changed = changed;
    this.group = new LinkGroup(context.host, context.config);
    this.#selector = new PathSelector(context.config, context.host.now());
    this.#relays = new RelayTrials(context, id);
    this.#timer = new LazyTimer(context.host, () => this.#tick());
    // Not at once: if the peer's process has died, its channels are about to close as well.
    this.group.onDetached = () =>
      this.#soon ??= context.host.after(1, () => {
        this.#soon = undefined;
        this.#place();
      });
  }

  /** True while more than one path is being probed. */
  get multihomed(): boolean {
    return this.#active !== undefined && this.#known().length > 1;
  }

  /** The number of links that the strategy needs. */
  get linksWanted(): number {
    return this.multihomed ? this.#selector.linksWanted : 1;
  }

  /** True if the path with this key is known not to work. */
  hasFailed(key: string): boolean {
    return this.#active !== undefined && this.#paths.get(key)?.monitor.failed === true;
  }

  /** Reports regular traffic, which starts or prolongs the probing. */
  traffic(nowMs: number): void {
    this.#trafficAtMs = nowMs;
    const { signal } = this.#active ??= new AbortController();
    if (nowMs >= this.#discoverAtMs) {
      this.#discoverAtMs = nowMs + discoverMs;
      void this.#discover(signal);
    }
    if (nowMs - this.#reportedAtMs >= reportMs && !this.multihomed) this.#everySecond(nowMs);
    if (this.#paths.size < 2) return;
    if (this.multihomed) return this.#start();
    // Until a second path connects, nothing is probed and no timer runs.
    const used = new Set(this.#placed().map(({ path }) => path));
    for (const [key, path] of this.#paths) {
      if (!used.has(key)) path.maintain(signal, () => this.#start());
    }
  }

  /** The paths that have ever connected, or carry a link. */
  paths(): PathInfo[] {
    if (!this.multihomed) return [];
    const members = [...this.group.links.values()];
    return this.#known().flatMap((path) => {
      const carried = members.find((it) => this.#placement(it).path === path.monitor.key);
      const connection = carried?.connection ?? path.connection;
      if (connection === undefined) return [];
      const info = { ...endsOf(connection), ...this.#report(path) };
      // The selector does not fail a path while all are silent, because the peer may be paused.
      return this.group.answering
        ? info
        : { ...info, state: "failed" as const, reason: "no path to this peer answers probes" };
    });
  }

  /** Closes the standby connections. Regular traffic opens them again. */
  [Symbol.dispose](): void {
    this.#active?.abort();
    this.#active = undefined;
    this.#timer[Symbol.dispose]();
    this.#dueMs = undefined;
    this.#soon?.[Symbol.dispose]();
    this.#soon = undefined;
    this.group.closeChannels("there is no traffic");
    // Addresses that lead nowhere keep their backoff. Measurements would be out of date.
    for (const path of this.#known()) this.#remove(path);
    this.#discoverAtMs = -Infinity;
  }

  async #discover(signal: AbortSignal): Promise<void> {
    const members = [...this.group.links.values()];
    const member = members.find(({ connection }) => connection.via === undefined);
    if (member === undefined) return;
    const home = this.#placement(member).path;
    const networks = await networksOf(this.#context, member, home, signal);
    if (signal.aborted) return;
    const used = new Set(this.#placed().map(({ path }) => path));
    for (const [key, path] of this.#paths) {
      const { relayed, usable } = path.monitor;
      if (!networks.has(key) && !used.has(key) && !relayed && !usable) this.#remove(path);
    }
    this.#add(networks, false);
    this.#selector.prefer(home);
    if (this.#paths.size > 1) this.traffic(this.#trafficAtMs);
  }

  #add(found: ReadonlyMap<string, readonly string[]>, relayed: boolean): void {
    for (const [key, addresses] of found) {
      const known = this.#paths.get(key);
      if (known !== undefined) known.addresses = addresses;
      else {
        const monitor = this.#selector.add(key, relayed, this.#context.host.now());
        this.#paths.set(key, new Path(this.#context, this.group, monitor, addresses));
      }
    }
  }

  #remove(path: Path): void {
    path.close();
    this.#paths.delete(path.monitor.key);
    this.#selector.remove(path.monitor);
  }

  #known(): Path[] {
    const used = this.#placed().map(({ path }) => path);
    return [...this.#paths.values()].filter((it) =>
      it.connection !== undefined || used.includes(it.monitor.key)
    );
  }

  #start(): void {
    if (!this.multihomed || this.#dueMs !== undefined) return;
    this.#timer.by(this.#dueMs = this.#context.host.now());
  }

  /** Alternates between sending probes and checking them. */
  #tick(): void {
    const { host, config } = this.#context;
    const nowMs = host.now();
    const signal = this.#active?.signal;
    const idle = nowMs - this.#trafficAtMs >= config.idleTimeout &&
      ![...this.group.links.values()].some(({ link }) => link.health !== "healthy");
    if (signal === undefined || idle || !config.enabled) return this[Symbol.dispose]();
    if (!this.multihomed) {
      this.#dueMs = undefined;
      for (const path of this.#known()) path.reset();
      return this.group.closeChannels("there is no second path");
    }
    // A late tick shortens the next wait, so that a busy process does not fail over later.
    const stepMs = config.checkInterval / 2;
    this.#timer.by(this.#dueMs = Math.max(this.#dueMs! + stepMs, nowMs + 0.6 * stepMs));
    this.#probed = !this.#probed;
    for (const path of this.#paths.values()) {
      path.maintain(signal);
      if (this.#probed) path.probe(nowMs);
    }
    if (this.#probed) return;
    this.#markSilentLinks();
    this.#findStalledLinks();
    const optimized = this.#selector.check(nowMs);
    this.group.review();
    this.#place();
    if (optimized) this.#endRelayTrial(nowMs);
    if (nowMs - this.#reportedAtMs >= reportMs) this.#everySecond(nowMs);
  }

  #markSilentLinks(): void {
    const silent = [...this.group.links.values()].filter(({ link }) => link.health !== "healthy");
    for (const [key, { monitor }] of this.#paths) {
      monitor.hasSilentLink = silent.some((it) => this.#placement(it).path === key);
    }
  }

  #findStalledLinks(): void {
    const peerAnswers = [...this.#paths.values()].some(({ monitor }) => monitor.heard);
    for (const member of this.group.links.values()) {
      const { path, move, stall } = this.#placement(member);
      const monitor = this.#paths.get(path)?.monitor;
      if (monitor === undefined || move !== undefined) continue;
      // A path that misses its probes fails by itself.
      if (!this.group.answering || monitor.failed) stall.reset();
      else if (peerAnswers && stall.check(monitor.latencyMs ?? 0)) this.#selector.stalled(monitor);
    }
  }

  #everySecond(nowMs: number): void {
    const seconds = (nowMs - this.#reportedAtMs) / 1000;
    this.#reportedAtMs = nowMs;
    const paths = [...this.#paths.values()];
    if (paths.length > 0 && !paths.some(({ monitor }) => monitor.relayed)) {
      this.#add(this.#relays.candidates(nowMs), true);
    }
    for (const path of paths) {
      if (path.monitor.relayed && path.connection === undefined && path.failures > 1) {
        this.#remove(path);
        this.#relays.ended(nowMs);
      }
    }
    if (!this.multihomed) return;
    const carried = new Map<string, number>();
    for (const member of this.group.links.values()) {
      const placement = this.#placement(member);
      const bytes = member.connection.stream.sent + member.connection.stream.received;
      carried.set(placement.path, (carried.get(placement.path) ?? 0) + bytes - placement.bytes);
      placement.bytes = bytes;
    }
    for (const path of paths) {
      const { monitor } = path;
      monitor.carried((carried.get(monitor.key) ?? 0) / seconds);
      path.send({ type: "report", ...this.#report(path) });
    }
    const peer = this.#context.peer(this.#id);
    if (peer !== undefined && peer.up.length < this.linksWanted) this.#context.grow(peer);
  }

  /** Closes the relays that the optimiser has measured and does not use. */
  #endRelayTrial(nowMs: number): void {
    const used = new Set(this.#placed().map(({ path }) => path));
    const relays = [...this.#paths.values()].filter(({ monitor }) => monitor.relayed);
    const inUse = ({ monitor }: Path): boolean =>
      used.has(monitor.key) || this.#selector.isPreferred(monitor);
    const unused = relays.filter((it) => !inUse(it) && (it.monitor.measured || it.monitor.failed));
    for (const path of unused) this.#remove(path);
    if (relays.some(inUse)) this.#relays.succeeded();
    else if (unused.length > 0) this.#relays.ended(nowMs);
  }

  #report({ monitor }: Path): PathReport {
    const placements = [...this.group.links.values()].map((it) => this.#placement(it));
    const { length } = placements.filter(({ path }) => path === monitor.key);
    const report = this.#selector.report(monitor, length, this.#context.host.now());
    // A standby is not ready for a link that is stuck on a failed path.
    const stuck = placements.find((it) =>
      it.failedMove?.to === monitor.key && (this.hasFailed(it.path) || it.stall.isStalled)
    );
    if (report.state !== "standby" || stuck?.failedMove === undefined) return report;
    const reason = reasonLine(`a link failed to move here: ${stuck.failedMove.reason}`);
    return { ...report, reason };
  }

  #placement(member: ResumableLink): Placement {
    let placement = this.#placements.get(member);
    if (placement === undefined) {
      const path = pathKeyOf(member.connection);
      const stall = new StallDetector(member, this.#context.config);
      placement = { path, failures: 0, retryAtMs: 0, bytes: 0, stall };
      this.#placements.set(member, placement);
    }
    return placement;
  }

  #placed(): Placed[] {
    const ordered = this.#context.peer(this.#id)?.ordered;
    return [...this.group.links.values()].filter((it) => it.connection.resumable).map((member) => {
      const { path, move, stall } = this.#placement(member);
      return {
        member,
        path: move?.to.monitor.key ?? path,
        ordered: member.link === ordered,
        detached: move === undefined && member.connection.detached,
        stalled: move === undefined && stall.isStalled,
      };
    });
  }

  #place(): void {
    const nowMs = this.#context.host.now();
    const moves = this.#selector.plan(this.#placed(), nowMs);
    // The ordered link carries Raft, so it gets the standby connection.
    for (const move of moves.sort((a, b) => Number(b.link.ordered) - Number(a.link.ordered))) {
      const placement = this.#placement(move.link.member);
      if (placement.move !== undefined) {
        if (placement.move.to.monitor.failed) placement.move.cancel.abort();
      } else if (nowMs >= placement.retryAtMs || move.link.detached && placement.failures < 4) {
        void this.#move(move, placement);
      }
    }
  }

  async #move(
    { link: { member }, to: key, cause, reason }: LinkMove<Placed>,
    placement: Placement,
  ): Promise<void> {
    const { host, timeoutMs: ms } = this.#context;
    const active = this.#active?.signal;
    if (active === undefined) return;
    const to = this.#paths.get(key)!;
    const { cancel } = placement.move = { to, cancel: new AbortController() };
    const ends = endsOf(member.connection);
    const from = ends.remoteAddress;
    const limit = { host, ms, what: key, signal: AbortSignal.any([active, cancel.signal]) };
    try {
      await withTimeout(limit, async (signal) => {
        const standby = cause === "failover" ? to.takeChannel() : undefined;
        const channel = standby ?? await to.dial(signal);
        await moveLink(this.group, member, channel, { cause, reason }, signal);
      });
      // The path has worked for this link, even if it failed before its own channel connected.
      const previous = this.#paths.get(placement.path);
      if (previous !== undefined) previous.connection ??= ends;
      Object.assign(placement, { path: key, failures: 0, retryAtMs: 0, failedMove: undefined });
      placement.stall.reset();
      this.#changed({ peer: this.#id, from, to: member.connection.remoteAddress, cause, reason });
    } catch (error) {
      placement.failedMove = { to: key, reason: textOf(error) };
      placement.retryAtMs = host.now() + backoffMs(retry, placement.failures++, host.random());
      host.log.debug("Failed to move a link to another path.", {
        node: this.#id,
        path: key,
        reason: textOf(error),
      });
    } finally {
      placement.move = undefined;
    }
  }
}
