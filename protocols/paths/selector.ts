/**
 * Assigns the links to one peer to its paths.
 *
 * A link moves as a whole and keeps its byte order, so ordered traffic stays ordered under every
 * strategy. Failover is immediate. Every other move needs a clear gain, or a finished recovery.
 */
import type { MoveCause, PathReport } from "../resume/mod.ts";
import { PathMonitor, type PathSettings } from "./monitor.ts";

/** The smallest gain for which the optimiser moves links, in ms. Less is measurement noise. */
export const minRouteGainMs = 5;
/** The loss above which a path is left out of the rotation, and below which it returns. */
const lossy = { above: 0.04, below: 0.01 };
/** Bulk links move to a path with this many times the bandwidth. */
const widerFactor = 2;
/** For how long after a decision a move is attributed to it, in ms. */
const attributionMs = 5000;

/** A link, as far as its placement depends on it. */
export interface PlacedLink {
  /** The key of the path that it is on, or is moving to. */
  readonly path: string;
  /** True for the link that carries ordered traffic. */
  readonly ordered: boolean;
  /** True if it has lost its connection. */
  readonly detached: boolean;
  /** True if its connection is open but makes no progress, while the peer answers probes. */
  readonly stalled?: boolean;
}

/** An instruction to move a link. */
export interface LinkMove<L> {
  /** The link to move. */
  readonly link: L;
  /** The key of the target path. */
  readonly to: string;
  /** The kind of move. */
  readonly cause: MoveCause;
  /** The reason in plain English. */
  readonly reason: string;
}

/** Chooses among the paths to one peer. */
export class PathSelector {
  readonly #settings: PathSettings;
  readonly #paths = new Map<string, PathMonitor>();
  readonly #lossy = new Set<PathMonitor>();
  /** The path for calls. It stays preferred while it has failed, and gets its links back. */
  #preferred: PathMonitor | undefined;
  #widest: PathMonitor | undefined;
  #reason = "";
  #optimizeAtMs: number;
  #changedAtMs = -Infinity;
  /** The number of intervals that the optimiser waits after a change. */
  #holdDown = 1;

  /** Creates a selector. The settings are read at each use, so they can change. */
  constructor(settings: PathSettings, nowMs: number) {
    this.#settings = settings;
    this.#optimizeAtMs = nowMs + settings.optimizeInterval;
  }

  /** Adds a path. */
  add(key: string, relayed: boolean, nowMs: number): PathMonitor {
    const path = new PathMonitor(key, relayed, this.#settings, nowMs);
    this.#paths.set(key, path);
    return path;
  }

  /** Prefers this path until another is clearly better, unless one is preferred already. */
  prefer(key: string): void {
    if (this.#preferred !== undefined) return;
    this.#preferred = this.#paths.get(key);
    this.#reason = "no other path is clearly better";
  }

  /** True for the path that calls should take. */
  isPreferred(path: PathMonitor): boolean {
    return path === this.#preferred;
  }

  /** Removes a path that carries no link. */
  remove(path: PathMonitor): void {
    this.#paths.delete(path.key);
    this.#lossy.delete(path);
    if (this.#widest === path) this.#widest = undefined;
    if (this.#preferred === path) this.#preferred = undefined;
  }

  /** The number of links that the strategy needs to use its paths. */
  get linksWanted(): number {
    const { strategy } = this.#settings;
    if (strategy === "latency") return 1;
    const count = Math.max(1, this.#rotation().length);
    return strategy === "operation" ? Math.min(2, count) : count;
  }

  /** Checks every path. Returns true if the optimiser has run as well. */
  check(nowMs: number): boolean {
    const paths = [...this.#paths.values()];
    const peerAnswers = paths.some((it) => it.heard);
    for (const path of paths) path.check(peerAnswers, nowMs);
    this.#widest ??= this.#findWidest();
    this.#demoteUnreliable(nowMs);
    if (nowMs < this.#optimizeAtMs) return false;
    const { optimizeInterval } = this.#settings;
    this.#optimizeAtMs = nowMs + optimizeInterval;
    if (!this.#optimize(nowMs)) return true;
    // Route flap damping: changes in quick succession double the time to the next one.
    const soon = nowMs - this.#changedAtMs <= 4 * this.#holdDown * optimizeInterval;
    this.#holdDown = soon ? Math.min(16, 2 * this.#holdDown) : 1;
    this.#optimizeAtMs = nowMs + this.#holdDown * optimizeInterval;
    this.#changedAtMs = nowMs;
    return true;
  }

  /** Fails a path on which a link has stalled, unless the link has nowhere else to go. */
  stalled(path: PathMonitor): void {
    if (this.#usable().some((it) => it !== path)) path.stall();
  }

  /** Returns the moves that bring the links to where they belong now. */
  plan<L extends PlacedLink>(links: readonly L[], nowMs: number): LinkMove<L>[] {
    const counts = new Map<string, number>();
    const on = ({ key }: { key: string }): number => counts.get(key) ?? 0;
    for (const { path } of links) counts.set(path, on({ key: path }) + 1);
    const moves: LinkMove<L>[] = [];
    // The ordered link goes last, so that it is the last to try a path that has just recovered.
    for (const link of links.toSorted((a, b) => Number(a.ordered) - Number(b.ordered))) {
      const from = this.#paths.get(link.path);
      if (from === undefined) continue;
      const needsConnection = link.detached || link.stalled === true;
      const forced = from.failed || needsConnection;
      const ready = (path: PathMonitor): boolean =>
        path.usable && path.misses === 0 && (on(path) + 1) / links.length <= path.allowance(nowMs);
      let to = this.#target(link, from, on);
      if (to === undefined || !ready(to) || needsConnection && to === from) {
        to = forced ? this.#fallbackPath(from, on, nowMs) : undefined;
      }
      // A few echoes also acknowledge the bytes that were sent before buffering began.
      if (to === undefined || !forced && (to === from || to.echoes < 12)) continue;
      counts.set(from.key, on(from) - 1);
      counts.set(to.key, on(to) + 1);
      moves.push({ link, to: to.key, ...this.#explain(link, from, to, nowMs) });
    }
    return moves;
  }

  /** Describes a path that carries `links` links. */
  report(path: PathMonitor, links: number, nowMs: number): PathReport {
    const { latencyMs: roundTripMs, loss, bandwidth } = path;
    const measurements = { roundTripMs, loss, bandwidth, links };
    if (path.failed) return { ...measurements, state: "failed", reason: this.#failure(path) };
    if (path.allowance(nowMs) < 1) {
      const seconds = Math.ceil((path.recoveredAtMs - nowMs) / 1000);
      const reason = `it answers again; its links return within ${seconds} s`;
      return { ...measurements, state: "recovering", reason };
    }
    return links > 0
      ? { ...measurements, state: "active", reason: this.#whyActive(path) }
      : { ...measurements, state: "standby", reason: this.#whyStandby(path) };
  }

  #usable(): PathMonitor[] {
    return [...this.#paths.values()].filter((it) => it.usable);
  }

  /** The paths over which `round_robin` and `load` spread links. */
  #rotation(): PathMonitor[] {
    if (this.#preferred?.relayed && this.#preferred.usable) return [];
    return [...this.#paths.values()].filter((it) =>
      !it.relayed && !this.#lossy.has(it) && (it.usable || it === this.#preferred && !it.failed)
    );
  }

  #target(
    link: PlacedLink,
    from: PathMonitor,
    on: (path: PathMonitor) => number,
  ): PathMonitor | undefined {
    const { strategy } = this.#settings;
    if (strategy === "latency") return this.#preferred;
    if (strategy === "operation") {
      return !link.ordered && this.#widest?.usable ? this.#widest : this.#preferred;
    }
    const rotation = this.#rotation();
    const [emptiest] = rotation.toSorted((a, b) => on(a) - on(b));
    if (emptiest === undefined) return this.#preferred;
    return rotation.includes(from) && on(from) <= on(emptiest) + 1 ? from : emptiest;
  }

  /** Returns the best fallback for a link that must move but cannot use its target path. */
  #fallbackPath(
    from: PathMonitor,
    on: (path: PathMonitor) => number,
    nowMs: number,
  ): PathMonitor | undefined {
    const rank = (it: PathMonitor): number =>
      (it.misses > 0 ? 16 : 0) + (it === from ? 8 : 0) + (it.allowance(nowMs) < 1 ? 4 : 0) +
      (it.relayed ? 2 : 0) + (on(it) > 0 ? 0 : 1);
    return this.#usable().sort((a, b) => rank(a) - rank(b) || a.costMs - b.costMs)[0];
  }

  #findWidest(): PathMonitor | undefined {
    const paths = this.#rotation();
    if (paths.length < 2 || paths.some((it) => it.bandwidth === undefined)) return undefined;
    // Between similar paths, bulk transfers keep off the one that carries the calls.
    const width = (it: PathMonitor): number =>
      it.bandwidth! / (it === this.#preferred ? widerFactor : 1);
    return paths.sort((a, b) => width(b) - width(a))[0];
  }

  /** A preferred path that was losing packets before it failed does not get its links back. */
  #demoteUnreliable(nowMs: number): void {
    const current = this.#preferred;
    if (current === undefined || current.loss <= lossy.above) return;
    if (current.allowance(nowMs) === 1) return;
    const next = cheapest(this.#usable().filter((it) => it.loss < current.loss / 2));
    if (next === undefined || next.costMs > 2 * current.costMs) return;
    this.#lossy.add(current);
    this.#preferred = next;
    this.#reason = "the previous path was losing packets, and then failed";
    this.#changedAtMs = nowMs;
  }

  /** Returns true if it has changed a choice. */
  #optimize(nowMs: number): boolean {
    const { strategy, minImprovement } = this.#settings;
    const candidates = this.#usable().filter((it) => it.measured && it.allowance(nowMs) === 1);
    let changed = false;
    for (const path of candidates) {
      const was = this.#lossy.has(path);
      if (path.loss > lossy.above) this.#lossy.add(path);
      else if (path.loss < lossy.below) this.#lossy.delete(path);
      changed ||= strategy !== "latency" && was !== this.#lossy.has(path);
    }
    const [widest, before] = [this.#findWidest(), this.#widest];
    if (
      strategy === "operation" && widest !== undefined && before !== undefined &&
      (this.#lossy.has(before) || widest.bandwidth! > widerFactor * before.bandwidth!)
    ) {
      this.#widest = widest;
      changed = true;
    }
    const current = this.#preferred;
    // A path that keeps failing is compared too, or it would always get its links back.
    if (current?.measured !== true || candidates.length === 0) return changed;
    const direct = cheapest(candidates.filter((it) => !it.relayed));
    const best = cheapest(candidates)!;
    const clearlyBetter = (path: PathMonitor, than: PathMonitor): boolean =>
      than.costMs - path.costMs >= Math.max(minRouteGainMs, minImprovement * than.costMs);
    // A relay costs a third node's resources, so a direct path wins unless it is clearly worse.
    const next = direct !== undefined && !clearlyBetter(best, direct) ? direct : best;
    const riskier = this.#lossy.has(next) && !this.#lossy.has(current);
    if (clearlyBetter(next, current) && !(riskier && 2 * next.costMs > current.costMs)) {
      this.#reason = `a call is expected to take ${ms(next.costMs)} here, and ${
        ms(current.costMs)
      } on the previous path`;
    } else if (
      current.relayed && !next.relayed && next.costMs <= current.costMs + 1 &&
      next.loss <= current.loss + lossy.below
    ) {
      this.#reason = "the direct path is as good as the relay again";
    } else return changed;
    this.#preferred = next;
    return true;
  }

  #explain(
    link: PlacedLink,
    from: PathMonitor,
    to: PathMonitor,
    nowMs: number,
  ): { cause: MoveCause; reason: string } {
    if (from.failed) {
      return { cause: "failover", reason: `the path failed: ${this.#failure(from)}` };
    }
    if (link.stalled) return { cause: "failover", reason: "the link's connection has stalled" };
    if (link.detached) return { cause: "failover", reason: "the link's connection was closed" };
    if (nowMs - to.recoveredAtMs < attributionMs) {
      return { cause: "recovery", reason: "the path answers again" };
    }
    const cause = nowMs - this.#changedAtMs < attributionMs ? "optimization" : "placement";
    return { cause, reason: this.#whyActive(to) };
  }

  #failure(path: PathMonitor): string {
    if (path.hasStalled) return "a link stalled on it, and no large probe has been answered since";
    return `it missed ${this.#settings.failureThreshold} checks while another path answered`;
  }

  #whyActive(path: PathMonitor): string {
    const { strategy } = this.#settings;
    if ((strategy === "round_robin" || strategy === "load") && this.#rotation().includes(path)) {
      return `the ${strategy} strategy uses every healthy direct path`;
    }
    if (path === this.#preferred) return this.#reason;
    return strategy === "operation" && path === this.#widest
      ? "it carries bulk transfers, because of its bandwidth"
      : "it carries the links of the preferred path until that recovers";
  }

  #whyStandby(path: PathMonitor): string {
    if (!path.measured) return "it is ready for failover, and is still being measured";
    if (this.#lossy.has(path)) return `${Math.round(100 * path.loss)}% of its probes are late`;
    return `it is ready for failover; a call is expected to take ${ms(path.costMs)} here`;
  }
}

function cheapest(paths: readonly PathMonitor[]): PathMonitor | undefined {
  return paths.toSorted((a, b) => a.costMs - b.costMs)[0];
}

function ms(value: number): string {
  return `${value.toFixed(1)} ms`;
}
