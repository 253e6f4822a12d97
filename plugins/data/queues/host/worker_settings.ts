/**
 * Decides which settings a queue has while its workers disagree, as they do in a rolling deploy.
 *
 * Each worker sends the settings of its own `defineQueue`. If the latest request won, the limits
 * would flap. So the stored settings change only in these cases:
 *
 * - A deploy applies at once. That is a higher version, or a worker that has just started with
 *   settings that the queue has not had recently.
 * - Anything else is a rollback. It applies once workers have been connected for 30 s, and none of
 *   them has had the stored settings.
 */
import { crc32 } from "node:zlib";
import type { Host } from "../../../../core/mod.ts";
import type { QueueSettings } from "../../shared/jobs.ts";
import type { Queue } from "../state/queue.ts";
import type { SyncRequest } from "../requests/wire.ts";

/** How long workers run without the stored settings before theirs apply, in ms. It outlasts a restart. */
const rollbackMs = 30_000;
/** The number of replaced settings that a queue recognizes as a rollback. */
const maxEarlier = 8;

const checksums = new WeakMap<QueueSettings, number>();

function checksumOf(settings: QueueSettings): number {
  return checksums.getOrInsertComputed(settings, () => crc32(JSON.stringify(settings)));
}

/** The choice of one queue's settings. */
export class WorkerSettings {
  readonly #host: Host;
  readonly #name: string;
  /** How long workers have been connected, none of which has the stored settings. */
  #absentMs = 0;
  /** When `#absentMs` was last updated. Undefined while it is not counting. */
  #runningSinceMs: number | undefined;

  constructor(host: Host, name: string) {
    this.#host = host;
    this.#name = name;
  }

  /** Applies a worker's settings if they are a deploy. */
  offer(queue: Queue, request: SyncRequest): void {
    const { meta } = queue;
    const { settings, concurrency } = request;
    if (concurrency === 0) return; // The worker is stopping or paused.
    if (!meta.hasWorkerSettings) return this.#apply(queue, settings, []);
    if (!isDeploy(queue, request)) return;
    this.#apply(queue, settings, [...meta.earlierSettings ?? [], checksumOf(meta.settings)]);
  }

  /** Applies a rollback if it is due. Returns the time until one could be due, in ms. */
  review(queue: Queue, requests: readonly SyncRequest[]): number {
    const { hasWorkerSettings, earlierSettings = [] } = queue.meta;
    const nowMs = this.#host.now();
    // `#absentMs` is a stopwatch. A worker with the stored settings resets it, it stands still
    // while no worker takes jobs, and otherwise it runs until the next review.
    if (this.#runningSinceMs !== undefined) this.#absentMs += nowMs - this.#runningSinceMs;
    this.#runningSinceMs = undefined;
    if (hasWorkerSettings && requests.some((it) => hasStoredSettings(queue, it))) {
      this.#absentMs = 0;
      return Infinity;
    }
    const offers = requests.filter((it) => it.concurrency > 0).map((it) => it.settings);
    if (offers.length === 0) return Infinity;
    if (hasWorkerSettings && this.#absentMs < rollbackMs) {
      this.#runningSinceMs = nowMs;
      return rollbackMs - this.#absentMs;
    }
    const newest = offers.reduce((best, it) => it.version > best.version ? it : best);
    this.#apply(queue, newest, earlierSettings);
    return Infinity;
  }

  #apply(queue: Queue, settings: QueueSettings, earlier: readonly number[]): void {
    if (queue.meta.hasWorkerSettings) {
      const fields = { queue: this.#name, version: settings.version };
      this.#host.log.info("A queue has taken new settings from its workers", fields);
    }
    const earlierSettings = earlier.filter((it) => it !== checksumOf(settings)).slice(-maxEarlier);
    queue.configure({ settings, hasWorkerSettings: true, earlierSettings });
    this.#absentMs = 0;
  }
}

function isDeploy(queue: Queue, request: SyncRequest): boolean {
  const { settings: stored, earlierSettings = [] } = queue.meta;
  const { settings, isKnown } = request;
  if (settings.version !== stored.version) return settings.version > stored.version;
  const hasJustStarted = !isKnown;
  if (!hasJustStarted || hasStoredSettings(queue, request)) return false;
  // A worker with the code from before a deploy may restart halfway through it.
  return !earlierSettings.includes(checksumOf(settings));
}

function hasStoredSettings({ meta }: Queue, { settings }: SyncRequest): boolean {
  return checksumOf(settings) === checksumOf(meta.settings);
}
