/**
 * Compares this node's wall clock with those of a few other nodes. Each node judges only itself, by
 * the median, so a wrong clock is reported on the node that has it.
 *
 * Regular requests would keep idle links open. So a node compares clocks only after its start, when
 * its clock is set, when a peer's request shows another time, while its own differs, and once an
 * hour for drift.
 */
import {
  type HealthReport,
  type Host,
  type MetricFamily,
  type PeerInfo,
  type Peers,
  withoutCallContext,
} from "../../../../core/mod.ts";
import type { ClockCheck } from "../../../shared/node/cluster_clock.ts";
import { servesViews } from "./survey.ts";

/** How often a node looks whether a comparison is due, in ms. */
export const clockTickMs = 10_000;
/** The most by which clocks may differ, in ms. */
const toleranceMs = 10_000;
/** A smaller change of the clock does not count as setting it, in ms. */
const minStepMs = 1000;
/** The pause after a comparison that found nothing wrong, and after one that nobody answered. */
const pausesMs = { agreed: 3_600_000, unanswered: 60_000 };
/** A slower answer says too little about the time, in ms. */
export const maxRoundTripMs = 8000;
const maxCompared = 4;
/** How long a new node waits for another's time, before it trusts its own, in ms. */
const firstAnswerMs = 10_000;
/** The pause between two requests during that wait, in ms. */
const firstRetryMs = 200;

/** The dependencies of {@linkcode ClockMonitor}. */
export interface ClockDependencies {
  readonly host: Host;
  readonly self: string;
  readonly isFullNode: boolean;
  readonly peers: Pick<Peers, "list" | "link">;
  /** True while this node has just started, and may not know the others yet. */
  isJoining(): boolean;
  /** Requests a node's time. Settles in bounded time. */
  readClock(id: string): Promise<ClockAnswer>;
}

/** What a node tells about its clock. */
export interface ClockAnswer {
  /** Its wall-clock time. */
  readonly at: number;
  /** The time that it uses, which differs if it knows its clock to be wrong. */
  readonly agreedAt: number;
  readonly uptimeMs: number;
}

/** A node's wall clock minus this node's monotonic time. It stays valid if this node's clock is set. */
interface Reading {
  readonly id: string;
  readonly originMs: number;
  /** The origin of the time that the node uses. */
  readonly usedOriginMs: number;
  readonly isFullNode: boolean;
  readonly uptimeMs: number;
}

/** Finds out whether this node's clock is wrong. */
export class ClockMonitor implements ClockCheck {
  readonly #deps: ClockDependencies;
  #readings: readonly Reading[] = [];
  /** This node's own origin at the last comparison. */
  #comparedOriginMs = 0;
  /** The origin of the cluster's time. Undefined until another node has told its time. */
  #agreedOriginMs: number | undefined;
  #hasHadAnswer = false;
  #firstLinkMs: number | undefined;
  #dueMs = 0;
  #isComparing = false;
  readonly #startedMs: number;

  constructor(deps: ClockDependencies) {
    this.#deps = deps;
    this.#startedMs = deps.host.now();
  }

  readonly family: MetricFamily = {
    name: "mycnet_clock_offset_seconds",
    help: "How far this node's clock is ahead of the median of the nodes that it compared it with.",
    type: "gauge",
    read: () => [{ labels: { node_id: this.#deps.self }, value: this.#offsets().farMs / 1000 }],
  };

  get errorMs(): number {
    const { nearMs } = this.#offsets();
    return exceedsTolerance(nearMs) ? Math.round(nearMs) : 0;
  }

  /** A node without links can only trust its own clock. */
  get isUncertain(): boolean {
    if (this.#readings.length > 0) return this.#isDisputed;
    return this.#candidates().some((id) => this.#deps.peers.link(id) !== undefined);
  }

  agreedTime(): number {
    const { host, peers } = this.#deps;
    const wallMs = host.wallTime();
    if (this.#agreedOriginMs === undefined) return wallMs;
    const agreedMs = Math.round(this.#agreedOriginMs + host.now());
    if (!exceedsTolerance(wallMs - agreedMs)) return wallMs;
    // The others may have been set too, and work that is due by then should not wait for a tick.
    if (this.#wasSet) void withoutCallContext(() => this.tick());
    // The last node of a cluster has nobody to confirm a step.
    return this.#readings.length > 0 || peers.list().some(servesViews) ? agreedMs : wallMs;
  }

  confirm(): boolean {
    const { host, peers, isJoining } = this.#deps;
    if (this.#hasHadAnswer) return true;
    if (!peers.list().some(servesViews) && !isJoining()) return true;
    if (this.#firstLinkMs === undefined && this.#candidates().some((id) => peers.link(id))) {
      this.#firstLinkMs = host.now();
      this.#dueMs = 0;
    }
    void withoutCallContext(() => this.tick());
    return !this.#awaitsFirstAnswer;
  }

  /** The wait begins at the start, and once more with the first link. */
  get #awaitsFirstAnswer(): boolean {
    return this.#deps.host.now() - (this.#firstLinkMs ?? this.#startedMs) < firstAnswerMs;
  }

  /** Returns what this node tells a peer that asks for its time. */
  answer(): ClockAnswer {
    return {
      at: this.#deps.host.wallTime(),
      agreedAt: this.agreedTime(),
      uptimeMs: this.#uptimeMs,
    };
  }

  /** A tie keeps the earlier agreement. */
  #noteAgreement(): void {
    if (this.#readings.length === 0 || this.#wasSet) return;
    if (!this.#isDisputed) this.#agreedOriginMs = this.#comparedOriginMs - this.errorMs;
    else this.#agreedOriginMs ??= this.#originInFirstTie();
  }

  /**
   * What is written at a slow time expires early once that is corrected. So the time that has applied
   * so far stays: that of the full node that has run longest. Between equals the slower clock wins,
   * which deletes nothing too early.
   */
  #originInFirstTie(): number {
    const { isFullNode } = this.#deps;
    const own = { usedOriginMs: this.#comparedOriginMs, isFullNode, uptimeMs: this.#uptimeMs };
    const all = [own, ...this.#readings];
    const fullNodes = all.filter((it) => it.isFullNode);
    const voters = fullNodes.length > 0 ? fullNodes : all;
    const longestMs = Math.max(...voters.map((it) => it.uptimeMs));
    const oldest = voters.filter((it) => longestMs - it.uptimeMs < clockTickMs);
    return Math.min(...oldest.map((it) => it.usedOriginMs));
  }

  get #uptimeMs(): number {
    return Math.floor(this.#deps.host.now() - this.#startedMs);
  }

  get #isDisputed(): boolean {
    const { nearMs, farMs } = this.#offsets();
    return exceedsTolerance(farMs) && !exceedsTolerance(nearMs);
  }

  /** A restart does not set a clock, so a wrong one does not hold up a deploy. */
  health(): HealthReport {
    const { farMs } = this.#offsets();
    if (!exceedsTolerance(farMs)) return { status: "healthy" };
    const others = this.#readings.filter((it) => this.#differs(it)).map(({ id }) => `"${id}"`);
    const relation = farMs > 0 ? "ahead of" : "behind";
    const remedy = this.#isDisputed
      ? "too few nodes answer to tell which is wrong, so check the time synchronization of each"
      : "check this machine's time synchronization";
    const reason = `this node's clock is ${Math.round(Math.abs(farMs) / 1000)} s ${relation} ` +
      `the time on ${others.join(", ")}; ${remedy}`;
    return { status: "degraded", reason, allowsDeploy: true };
  }

  /** Plans a comparison if a peer's time differs: this node's clock may be the one left behind. */
  noteTimeOfPeer(wallMs: number): void {
    if (exceedsTolerance(this.#deps.host.wallTime() - wallMs)) this.#dueMs = 0;
  }

  /** Compares the clocks if that is due. Never rejects. */
  async tick(): Promise<void> {
    const { host } = this.#deps;
    if (this.#isComparing || (host.now() < this.#dueMs && !this.#wasSet)) return;
    this.#isComparing = true;
    const originMs = this.#originMs;
    const candidates = this.#candidates();
    const linked = candidates.filter((id) => this.#deps.peers.link(id) !== undefined);
    let readings = await this.#read(linked);
    // Links are opened only to settle a difference.
    const hasLeftAgreement = exceedsTolerance(originMs - (this.#agreedOriginMs ?? originMs));
    const isSuspect = this.errorMs !== 0 || hasLeftAgreement ||
      readings.some((it) => this.#differs(it));
    if (isSuspect) readings = await this.#read(candidates);
    // Silence must not clear a clock that is known to be wrong: schedules would follow it again.
    if (this.errorMs !== 0) readings = this.#withEarlier(readings, candidates);
    this.#readings = readings;
    this.#comparedOriginMs = originMs;
    this.#noteAgreement();
    this.#hasHadAnswer ||= readings.length > 0;
    this.#isComparing = false;
    const retryMs = this.#awaitsFirstAnswer ? firstRetryMs : pausesMs.unanswered;
    const pauseMs = readings.length === 0 ? retryMs : pausesMs.agreed;
    this.#dueMs = exceedsTolerance(this.#offsets().farMs) ? 0 : host.now() + pauseMs;
  }

  /** Adds the earlier readings of the candidates that have not answered this time. */
  #withEarlier(readings: readonly Reading[], candidates: readonly string[]): Reading[] {
    const silent = candidates.filter((id) => !readings.some((it) => it.id === id));
    return [...readings, ...this.#readings.filter(({ id }) => silent.includes(id))];
  }

  get #originMs(): number {
    return this.#deps.host.wallTime() - this.#deps.host.now();
  }

  get #wasSet(): boolean {
    return Math.abs(this.#originMs - this.#comparedOriginMs) > minStepMs;
  }

  #differs({ originMs }: Reading): boolean {
    return exceedsTolerance(this.#originMs - originMs);
  }

  /**
   * Returns how far this clock is ahead of the median. An even number of clocks has two medians.
   * Once this clock is set, nothing is known until the next comparison: all may have been set.
   */
  #offsets(): { readonly nearMs: number; readonly farMs: number } {
    if (this.#readings.length === 0 || this.#wasSet) return { nearMs: 0, farMs: 0 };
    const offsets = this.#readings.map((it) => this.#comparedOriginMs - it.originMs);
    const sorted = [0, ...offsets].sort((a, b) => a - b);
    const low = sorted[(sorted.length - 1) >> 1];
    const high = sorted[sorted.length >> 1];
    return Math.abs(low) < Math.abs(high)
      ? { nearMs: low, farMs: high }
      : { nearMs: high, farMs: low };
  }

  /** Returns the nodes that can be asked. Full nodes come first, so that all judge by the same. */
  #candidates(): string[] {
    const rank = ({ type }: PeerInfo): number => type === "sclerotia" ? 0 : 1;
    return this.#deps.peers.list().filter((it) => servesViews(it) && it.state === "alive")
      .sort((a, b) => rank(a) - rank(b)).map(({ id }) => id);
  }

  /** Reads the clocks of the first few nodes, and leaves out those that do not answer in time. */
  async #read(ids: readonly string[]): Promise<Reading[]> {
    const { host, peers, readClock } = this.#deps;
    const answers = await Promise.all(
      ids.slice(0, maxCompared).map(async (id): Promise<Reading[]> => {
        const sentMs = host.now();
        const answer = await readClock(id).catch(() => undefined);
        const roundTripMs = host.now() - sentMs;
        if (answer === undefined || roundTripMs > maxRoundTripMs) return [];
        // The peer read its clock at some time of the round trip. Taking the time that agrees best
        // keeps a slow answer from looking like a wrong clock.
        const latestMs = answer.at - sentMs;
        const originMs = Math.min(latestMs, Math.max(latestMs - roundTripMs, this.#originMs));
        const isFullNode = peers.list().some((it) => it.id === id && it.type === "sclerotia");
        const { at, agreedAt, uptimeMs } = answer;
        return [{ id, originMs, usedOriginMs: originMs + agreedAt - at, isFullNode, uptimeMs }];
      }),
    );
    return answers.flat();
  }
}

function exceedsTolerance(offsetMs: number): boolean {
  return Math.abs(offsetMs) > toleranceMs;
}
