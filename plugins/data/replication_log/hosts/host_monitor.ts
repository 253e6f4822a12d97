/**
 * Tracks which logs other nodes are hosting right now.
 *
 * A node pings only the hosts whose state a placement has asked for. Each ping and reply lists the
 * sender's working logs, or repeats the last list by its checksum. A host is down once it is silent
 * for `failureTimeout`, a dial to it has failed, or it no longer lists the log. This only starts
 * failovers; safety never depends on it.
 */
import { crc32 } from "node:zlib";
import { decode, encode } from "@mycnet/protocols/codec";
import { messageTypes } from "@mycnet/protocols/frame";
import type { HostState } from "@mycnet/protocols/replication";
import { z } from "zod";
import {
  dialUnanswered,
  type Host,
  peerDown,
  type PeerLink,
  peerUp,
  type Policy,
} from "../../../../core/mod.ts";
import { parseGenerationName } from "../../../shared/shards/log_generation.ts";
import { type Disk, isNearlyFull, spareBytes } from "../../../shared/storage/disk_reserve.ts";
import type { LogConfig } from "../settings/config.ts";
import type { Channel } from "./channel.ts";
import { type OwnState, OwnStatus, type ReportedLog } from "./own_status.ts";
import { PingSchedule, rareTicks } from "./ping_schedule.ts";

/** The frame type of pings. As a request, it is the question of a stopping node. */
export const statusType: number = messageTypes["shards.status"];
/** How long a host is still tracked after the last question about it or message from it, in ms. */
const interestMs = 5000;

const statusSchema = z.lazy(() =>
  z.object({
    ping: z.boolean(),
    isDiskShort: z.boolean().default(false),
    release: z.int(),
    logs: z.array(z.tuple([z.string(), z.enum(["up", "stopping", "leaving"]).catch("up")])),
    versions: z.array(z.tuple([z.string(), z.number()])),
    readOptions: z.array(z.tuple([z.string(), z.string()])),
  })
);

interface Tracked {
  /** When a placement last asked about it. */
  askedMs: number;
  /** When it was last heard, or when tracking began. */
  heardMs: number;
  /** Since when its silence counts. Infinite while it is not watched. */
  watchedSinceMs: number;
  /** True if the other hosts know of its present silence. */
  isReported: boolean;
  /** Undefined before the first status. */
  logs: ReadonlyMap<string, OwnState> | undefined;
  release?: number;
  versions?: ReadonlyMap<string, number>;
  readOptions?: ReadonlyMap<string, string>;
  isDiskShort?: boolean;
  isDown: boolean;
  /** True if silence was the first sign that it is down. */
  isSilent: boolean;
  /** Its last ping, if no other status has followed, and the revision of the policy at that time. */
  lastPing?: { readonly checksum: number; readonly policy: number } | undefined;
  /** When each log was first found not to work there. */
  readonly downSince: Map<string, number>;
}

/** The dependencies of {@linkcode HostMonitor}. */
export interface MonitorDependencies {
  readonly host: Host;
  readonly self: string;
  readonly policy: Policy;
  readonly channel: Channel;
  readonly config: LogConfig;
  readonly disk: Disk | undefined;
  readonly hosted: ReadonlyMap<string, ReportedLog>;
  /** Called when the state of a host may have changed: for one log, or for all. */
  readonly changed: (log?: string) => void;
  /** Called when another host has found this node's copies of a log slow. */
  readonly reportedSlow: (log: string) => void;
  /** See `JointStop.answer`. */
  readonly answer: () => Uint8Array;
}

/** The failure detector of the replication logs on one node. */
export class HostMonitor implements Disposable {
  readonly #dependencies: MonitorDependencies;
  readonly #tracked = new Map<string, Tracked>();
  readonly #owned = new DisposableStack();
  #tickMs: number;
  readonly #status: OwnStatus;
  readonly #schedule: PingSchedule;
  #isNearlyFull = false;
  #freeBytes = 0;
  #isAnnouncing = false;

  constructor(dependencies: MonitorDependencies) {
    this.#dependencies = dependencies;
    const { host, channel, answer } = dependencies;
    this.#status = new OwnStatus(dependencies.hosted);
    this.#schedule = new PingSchedule(dependencies.self);
    this.#tickMs = host.now();
    this.#owned.use(
      channel.handle(statusType, (link, _name, body) => this.#receive(link, body), answer),
    );
    this.#owned.use(host.on(dialUnanswered, (node) => {
      if (!channel.isLinked(node)) this.#setDown(node);
    }));
    this.#owned.use(host.on(peerDown, ({ peer, left }) => {
      if (left) this.#setDown(peer.id);
      else if (this.#tracked.has(peer.id)) channel.dial(peer.id);
    }));
    this.#owned.use(host.on(peerUp, ({ id }) => {
      if (this.#tracked.has(id)) this.#send(id, this.#status.encode(true));
    }));
  }

  /** Returns a host's state for a log, and keeps tracking that host. */
  stateOf(node: string, log: string, nowMs: number): HostState {
    const it = this.#track(node, nowMs);
    const isNew = nowMs - it.askedMs > interestMs;
    it.askedMs = nowMs;
    if (isNew) {
      it.watchedSinceMs = nowMs;
      this.#send(node, this.#status.encode(true));
    }
    const state = it.isDown ? undefined : it.logs === undefined ? "unknown" : it.logs.get(log);
    if (state !== undefined) {
      it.downSince.delete(log);
      return state;
    }
    const sinceMs = it.downSince.getOrInsert(log, nowMs);
    return nowMs - sinceMs < this.#dependencies.config.replaceAfter ? "away" : "gone";
  }

  /** True if a host has left, has closed its links and takes no new one, or does not list the log. */
  hasEnded(node: string, log: string): boolean {
    const it = this.#tracked.get(node);
    return it?.isDown ? !it.isSilent : it?.logs?.has(log) === false;
  }

  /** True if a host answers, but does not list the log. */
  answersWithout(node: string, log: string): boolean {
    const it = this.#tracked.get(node);
    return it?.isDown === false && it.logs?.has(log) === false;
  }

  /** True if a host answers, and its program does not even try to host the log. */
  hasRetired(node: string, log: string): boolean {
    const it = this.#tracked.get(node);
    return it?.isDown === false && it.versions?.has(log) === false;
  }

  /** Returns the release that a host named in its last status. */
  releaseOf(node: string): number | undefined {
    return this.#tracked.get(node)?.release;
  }

  /** Returns the version of a log that a host named in its last status, or 0. */
  versionOf(node: string, log: string): number {
    return this.#tracked.get(node)?.versions?.get(log) ?? 0;
  }

  /** Returns the read options of a log that works on a host, if it has sent a status. */
  readOptionsOf(node: string, log: string): string | undefined {
    const it = this.#tracked.get(node);
    if (it?.readOptions === undefined || !it.logs?.has(log)) return undefined;
    return it.readOptions.get(log) ?? "";
  }

  /** Notes that work waits for a host. */
  watch(node: string): void {
    this.#schedule.watch(node);
  }

  /** True if a host's last status said that its free space is below the reserve. */
  isDiskShort(node: string): boolean {
    return this.#tracked.get(node)?.isDiskShort === true;
  }

  /** The same for this node, as of the last tick. */
  get isOwnDiskShort(): boolean {
    return this.#status.isDiskShort;
  }

  /** True if this node had used more than half of its reserve at the last tick. */
  get isOwnDiskNearlyFull(): boolean {
    return this.#isNearlyFull;
  }

  /** This node's free disk space at the last tick at which it was below the reserve. */
  get ownFreeBytes(): number {
    return this.#freeBytes;
  }

  /** Notes any message from a host, which may have overtaken its pings. */
  heard(node: string): void {
    const it = this.#tracked.get(node);
    if (it !== undefined) it.heardMs = this.#dependencies.host.now();
  }

  /** Tells the other hosts that this node's logs have changed, once for all that change together. */
  announce(): void {
    this.#status.isDiskShort = this.#isBelowReserve();
    this.#status.changed();
    if (this.#isAnnouncing) return;
    this.#isAnnouncing = true;
    queueMicrotask(() => {
      this.#isAnnouncing = false;
      const body = this.#status.encode(false);
      for (const node of this.#tracked.keys()) this.#send(node, body);
    });
  }

  /** Tells a host that its copies of a log hold up this node's commits. */
  reportSlow(node: string, log: string): void {
    this.#send(node, encode({ slow: log }));
  }

  /** Sends the pings and finds the silent hosts. */
  tick(periodMs: number): void {
    const { host, config } = this.#dependencies;
    const nowMs = host.now();
    // A pause of this process does not count as silence of the other hosts.
    const stalledMs = Math.max(0, nowMs - this.#tickMs - 2 * periodMs);
    this.#tickMs = nowMs;
    if (this.#isBelowReserve() !== this.#status.isDiskShort) this.announce();
    this.#isNearlyFull = this.#status.isDiskShort && isNearlyFull(this.#dependencies.disk);
    if (this.#status.isDiskShort) this.#freeBytes = this.#dependencies.disk?.freeBytes?.() ?? 0;
    const overdueMs = (rareTicks + 2) * periodMs;
    const asked: [string, Tracked][] = [];
    for (const [node, it] of this.#tracked) {
      it.heardMs = Math.min(nowMs, it.heardMs + stalledMs);
      it.watchedSinceMs += stalledMs;
      if (nowMs - it.askedMs - stalledMs <= interestMs) asked.push([node, it]);
      else if (nowMs - it.heardMs > Math.max(overdueMs, config.failureTimeout)) {
        this.#tracked.delete(node);
      }
    }
    if (asked.length === 0) return;
    this.#schedule.tick(
      asked.filter(([, it]) => !it.isDown && hasAnswered(it)).map(([node, it]) => ({
        node,
        logs: it.logs!,
      })),
    );
    const ping = this.#status.periodicPing();
    for (const [node, it] of asked) {
      if (nowMs - it.heardMs > overdueMs) this.#schedule.watch(node);
      if (this.#schedule.isDue(node)) this.#send(node, ping);
      if (this.#schedule.isWatched(node)) this.#judge(node, it, periodMs);
      else it.watchedSinceMs = Infinity;
    }
  }

  [Symbol.dispose](): void {
    this.#owned.dispose();
  }

  #judge(node: string, it: Tracked, periodMs: number): void {
    const { failureTimeout } = this.#dependencies.config;
    const nowMs = this.#tickMs;
    it.watchedSinceMs = Math.min(it.watchedSinceMs, nowMs);
    // The host may not watch this node in turn.
    if (nowMs - it.heardMs > 1.5 * periodMs && hasAnswered(it)) this.#askForStatus(node);
    const silentMs = nowMs - Math.max(it.heardMs, it.watchedSinceMs);
    const isOverdue = silentMs > failureTimeout / 2;
    const isNews = isOverdue && !it.isReported && hasAnswered(it) && it.logs!.size > 0;
    if (isNews && this.#schedule.isNeighbour(node)) {
      for (const other of this.#schedule.audience) this.#send(other, encode({ silent: node }));
    }
    it.isReported = isOverdue;
    if (silentMs > failureTimeout) this.#setDown(node, true);
  }

  /** Gives a host that an observer has found silent the rest of the timeout to answer. */
  #takeAlert(observer: string, node: string): void {
    const { host, config } = this.#dependencies;
    const it = this.#tracked.get(node);
    const isOfHost = (this.#tracked.get(observer)?.logs?.size ?? 0) > 0;
    if (it === undefined || !isOfHost) return;
    this.#schedule.watch(node);
    if (it.watchedSinceMs !== Infinity) return;
    it.watchedSinceMs = host.now() - config.failureTimeout / 2;
    this.#askForStatus(node);
  }

  #askForStatus(node: string): void {
    this.#send(node, encode({ repeat: true }));
  }

  #isBelowReserve(): boolean {
    return spareBytes(this.#dependencies.disk) < 0;
  }

  #track(node: string, nowMs: number): Tracked {
    return this.#tracked.getOrInsertComputed(node, () => ({
      askedMs: -Infinity,
      heardMs: nowMs,
      watchedSinceMs: nowMs,
      isReported: false,
      logs: undefined,
      isDown: false,
      isSilent: false,
      downSince: new Map(),
    }));
  }

  #setDown(node: string, isSilent = false): void {
    const it = this.#tracked.get(node);
    if (it === undefined || it.isDown) return;
    it.isDown = true;
    it.isSilent = isSilent;
    this.#dependencies.changed();
  }

  #send(node: string, body: Uint8Array): void {
    this.#dependencies.channel.send(node, statusType, undefined, body);
  }

  #receive(link: PeerLink, body: Uint8Array): void {
    const node = link.peer.id;
    if (this.#takeRepeat(node, crc32(body))) return;
    const message = decode(body) as Readonly<Record<string, unknown>>;
    if (message.repeat === true) this.#send(node, this.#status.encode(true));
    else if (typeof message.silent === "string") this.#takeAlert(node, message.silent);
    else if (typeof message.slow === "string") this.#takeSlowReport(link, message.slow);
    else if (message.checksum === undefined) this.#read(link, message, crc32(body));
    else if (!this.#takeRepeat(node, message.checksum)) this.#askForStatus(node);
  }

  #takeSlowReport({ peer }: PeerLink, log: string): void {
    const { policy, reportedSlow } = this.#dependencies;
    if (!policy.refusal(peer, "host", logOf(log))) reportedSlow(log);
  }

  /** Handles a ping that says the same as the last one. Returns false for any other checksum. */
  #takeRepeat(node: string, checksum: unknown): boolean {
    const { host, policy } = this.#dependencies;
    const it = this.#tracked.get(node);
    if (it?.lastPing === undefined || it.isDown) return false;
    if (it.lastPing.checksum !== checksum || it.lastPing.policy !== policy.revision) return false;
    it.heardMs = host.now();
    // A host that this node pings hears from it anyway.
    if (it.heardMs - it.askedMs > interestMs) this.#send(node, this.#status.encode(false));
    return true;
  }

  /** Handles a status that may say something new. */
  #read({ peer }: PeerLink, status: unknown, checksum: number): void {
    const { host, policy, changed } = this.#dependencies;
    const { ping, release, logs, versions, readOptions, isDiskShort } = statusSchema.parse(status);
    const nowMs = host.now();
    if (!this.#tracked.has(peer.id) && this.#status.isEmpty) {
      if (ping) this.#send(peer.id, this.#status.encode(false));
      return;
    }
    const it = this.#track(peer.id, nowMs);
    const hasChanged = it.isDown || it.release !== release || it.isDiskShort !== isDiskShort;
    const before = hasChanged ? undefined : it.logs;
    const after = new Map(logs.filter(([name]) => !policy.refusal(peer, "host", logOf(name))));
    it.heardMs = nowMs;
    it.isDown = false;
    it.release = release;
    it.isDiskShort = isDiskShort;
    it.versions = new Map(versions);
    it.readOptions = new Map(readOptions);
    it.logs = after;
    it.lastPing = ping ? { checksum, policy: policy.revision } : undefined;
    const names = new Set([...before?.keys() ?? [], ...after.keys()]);
    const differing = [...names].filter((name) => before?.get(name) !== after.get(name));
    const isNews = before === undefined || differing.length > 0;
    if (ping && (isNews || nowMs - it.askedMs > interestMs)) {
      this.#send(peer.id, this.#status.encode(false));
    }
    if (before === undefined) changed();
    else differing.forEach((name) => changed(name));
  }
}

function hasAnswered({ logs }: Tracked): boolean {
  return logs !== undefined;
}

/** Returns the log that a reported generation belongs to. */
function logOf(id: string): string {
  return parseGenerationName(id).log;
}
