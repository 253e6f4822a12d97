/**
 * Keeps a stopping node in service while running work needs it, as when a whole cluster stops.
 *
 * If all nodes stopped at once, jobs and requests that are finishing would lose the shards and the
 * Raft quorum that they need. So a stopping node polls its peers, and stays while any has work. The
 * exception is a node that stops alone and whose shards other hosts carry: it goes at once.
 *
 * A node reports that it is stopping before it polls, so two that stop together cannot both
 * conclude that they are alone.
 *
 * Each round of `stay` ends the wait if no node has work. Otherwise the node stays until it has
 * handed its data over, and after that only while both hold: a working node may be stopping too,
 * and this node is needed. A deadline bounds all of this.
 */
import { decode } from "@mycnet/protocols/codec";
import { z } from "zod";
import {
  type Host,
  type Identity,
  ingressClosing,
  peerDown,
  type PeerLink,
  type Peers,
  peerUp,
  raceTimeout,
} from "../../../../core/mod.ts";
import type { Channel } from "../hosts/channel.ts";
import { statusType } from "../hosts/host_monitor.ts";
import type { LogHost } from "../hosting/hosted_log.ts";
import type { BusyHolders } from "./busy_holders.ts";

/** How far apart the nodes of one stop may get their signals, in ms. */
const signalSpreadMs = 1000;
/** The time after a drain's timeout in which workers abort their jobs and hand them back, in ms. */
const handBackMs = 1500;
/** The longest wait for another node to finish its HTTP requests or its long work, in ms. */
const maxClosingMs = 30_000;
/** The pause between two rounds of questions, in ms. */
const pollMs = 50;
/** How long a round waits for a silent node, in ms. */
const answerMs = 500;
/** How long a full node that has gone counts as part of the same stop, in ms. */
const recentMs = 15_000;
/** The most full nodes whose departure is remembered. One is enough to stay. */
const maxDepartures = 16;

const reportSchema = z.lazy(() =>
  z.object({
    isStopping: z.boolean(),
    hasWork: z.boolean(),
    /** True if some work has a timeout of its own, which is longer than the drain's. */
    hasLongWork: z.boolean().optional(),
    /** True while the node finishes its HTTP requests. Its drain starts only after that. */
    isClosingPorts: z.boolean().optional(),
  })
);

/** A node's answer. */
type StopReport = z.infer<typeof reportSchema>;

/** The report assumed for a node that has never answered in time. A job may be blocking it. */
const unheard: StopReport = { isStopping: false, hasWork: true };

/** The time at which a node stops, even if work goes on. */
class StopDeadline {
  atMs: number;
  /** Another node may get its signal later, let its work run, and then hand its jobs back. */
  readonly #drainMs: number;
  readonly #extendUntilMs: number;

  constructor(sinceMs: number, workMs: number) {
    this.#drainMs = signalSpreadMs + workMs + handBackMs;
    this.#extendUntilMs = sinceMs + maxClosingMs;
    this.atMs = sinceMs + this.#drainMs;
  }

  /** A node that is closing its ports has its whole drain to come, and long work its hand-back. */
  extendFor(working: readonly StopReport[], nowMs: number): void {
    const fromMs = Math.min(nowMs, this.#extendUntilMs);
    if (working.some((it) => it.isClosingPorts)) this.atMs = fromMs + this.#drainMs;
    if (working.some((it) => it.hasLongWork)) this.atMs = Math.max(this.atMs, fromMs + handBackMs);
  }
}

/** The dependencies of {@linkcode JointStop}. */
export interface JointStopDependencies {
  readonly host: Host;
  readonly identity: Identity;
  readonly peers: Peers;
  readonly channel: Channel;
  readonly hosted: ReadonlyMap<string, LogHost>;
  /** Tells whether work of this node needs the cluster. */
  readonly busy: BusyHolders;
}

/** One node's part in a stop of several nodes. */
export class JointStop implements Disposable {
  readonly #dependencies: JointStopDependencies;
  readonly #owned = new DisposableStack();
  /** When each full node that is not linked again has gone, the earliest first. */
  readonly #departedMs = new Map<string, number>();
  /** The other nodes' answers in the latest round. */
  #reports = new Map<string, StopReport>();
  /** When a node last failed to answer. A blocked node may not have seen its stop signal yet. */
  #lastSilenceMs = -Infinity;
  /** `closingPorts` is the part of a stop in which the node finishes its HTTP requests. */
  #phase: "running" | "stopping" | "closingPorts" = "running";

  constructor(dependencies: JointStopDependencies) {
    this.#dependencies = dependencies;
    const { host } = dependencies;
    this.#owned.use(host.on(ingressClosing, (isClosing) => {
      this.#phase = isClosing ? "closingPorts" : "stopping";
    }));
    this.#owned.use(host.on(peerUp, ({ id }) => void this.#departedMs.delete(id)));
    this.#owned.use(host.on(peerDown, ({ peer }) => {
      if (peer.type === "sclerotia") this.#noteDeparture(peer.id);
    }));
  }

  /**
   * Resolves when this node may stop: when no node has work, when that work does not need this
   * node, or at a deadline.
   * @param workMs how long a drain lets running work finish.
   * @param moved resolves once this node has handed its data over. Until then it stays for any
   * work.
   */
  async stay(workMs: number, moved: Promise<unknown>): Promise<void> {
    const { host, identity, hosted, busy } = this.#dependencies;
    if (this.#phase === "running") this.#phase = "stopping";
    if (identity.self.type !== "sclerotia" && hosted.size === 0 && !busy.isNeeded()) return;
    const sinceMs = host.now();
    const deadline = new StopDeadline(sinceMs, workMs);
    let hasMoved = false;
    const moveEnded = moved.then(() => void (hasMoved = true));
    while (host.now() < deadline.atMs && !this.#owned.disposed) {
      // Work of this node counts if it ran at the start or at the end of the round.
      const ownBefore = this.ownReport();
      await this.#refreshReports();
      const reports = [ownBefore, this.ownReport(), ...this.#reports.values()];
      const working = reports.filter((it) => it.hasWork);
      if (working.length === 0) return;
      deadline.extendFor(working, host.now());
      // Shards that have found no other host must take calls again, or the work could not finish.
      for (const log of hosted.values()) log.cancelMoves();
      if (!hasMoved) await raceTimeout(host, pollMs, moveEnded, () => {});
      if (hasMoved) {
        const mustStay = this.#isJointStop(working, sinceMs) && this.#isNeeded();
        if (!mustStay) return;
        await host.sleep(pollMs);
      }
    }
  }

  [Symbol.dispose](): void {
    this.#owned.dispose();
  }

  /** Returns the report with which this node answers the others. */
  ownReport(): StopReport {
    const { busy } = this.#dependencies;
    const hasWork = busy.hasWork();
    if (this.#phase === "closingPorts") {
      return { isStopping: true, hasWork: true, isClosingPorts: true };
    }
    const report = { isStopping: this.#phase === "stopping", hasWork };
    return busy.hasLongWork() ? { ...report, hasLongWork: true } : report;
  }

  /**
   * True if a working node is stopping, or may be about to get its signal. A node that keeps
   * running starts new work forever, so waiting for it would be useless.
   */
  #isJointStop(working: readonly StopReport[], sinceMs: number): boolean {
    const waitedMs = this.#dependencies.host.now() - Math.max(sinceMs, this.#lastSilenceMs);
    return waitedMs < signalSpreadMs || working.some((it) => it.isStopping);
  }

  /**
   * True if a plugin needs this node, or a shard cannot commit without it. A full node is also
   * needed for the Raft quorum if another one is stopping or has just gone.
   */
  #isNeeded(): boolean {
    const { host, identity, peers, hosted, busy } = this.#dependencies;
    if (busy.isNeeded()) return true;
    const placers = hosted.values().flatMap((it) => it.placers);
    if (placers.some((it) => it.dependence !== undefined)) return true;
    if (identity.self.type !== "sclerotia") return false;
    if (this.#departedMs.values().some((it) => host.now() - it < recentMs)) return true;
    return this.#reports.entries().some(([node, { isStopping }]) =>
      isStopping && peers.get(node)?.type === "sclerotia"
    );
  }

  async #refreshReports(): Promise<void> {
    const { host, peers, channel } = this.#dependencies;
    const reports = new Map<string, StopReport>();
    const requestReport = async (link: PeerLink): Promise<void> => {
      const { id } = link.peer;
      using request = channel.request(link, statusType);
      const assumeUnchanged = (): StopReport => {
        this.#lastSilenceMs = host.now();
        return this.#reports.get(id) ?? unheard;
      };
      const answered = request.answer.then(readReport);
      const report = await raceTimeout(host, answerMs, answered, assumeUnchanged);
      if (report !== undefined) reports.set(id, report);
    };
    await Promise.all(peers.links().filter((it) => it.peer.type !== "hyphae").map(requestReport));
    this.#reports = reports;
  }

  #noteDeparture(node: string): void {
    const departedMs = this.#departedMs;
    departedMs.delete(node);
    departedMs.set(node, this.#dependencies.host.now());
    if (departedMs.size > maxDepartures) departedMs.delete(departedMs.keys().next().value!);
  }
}

/** Returns undefined without a valid answer. */
function readReport(body: Uint8Array | undefined): StopReport | undefined {
  try {
    return body && reportSchema.parse(decode(body));
  } catch {
    return undefined;
  }
}
