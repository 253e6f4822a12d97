/**
 * Tells whether a log's copies are what fills a disk whose free space has fallen below its reserve.
 * The node then gives those copies up for a while (offer.ts).
 *
 * The log does not know the size of its shards' states, so it requires two signs together:
 * - The log has received data. That rules out another program or log as the cause.
 * - The free space has fallen. That rules out updates in place.
 *
 * For example, with 1600 MB left and two logs, a log is to blame once 400 MB of that are gone and it
 * has received more than 50 MB.
 */
import type { Shard } from "../shard/shard.ts";
import type { LogContext } from "./context.ts";

/** The fraction of the free space that must have been used up. */
const lostShare = 1 / 4;
/** The fraction that all logs together may receive. Stored rows are larger than their entries. */
const writtenShare = 1 / 16;

/** The growth of one log on this node, since its disk fell below the reserve. */
export class Growth {
  readonly #log: LogContext;
  /** The highest free space since the disk fell below the reserve. Undefined above the reserve. */
  #mostFreeBytes: number | undefined;

  constructor(log: LogContext) {
    this.#log = log;
  }

  /** True if the copies have grown by a notable part of the space that was left. */
  get isFillingDisk(): boolean {
    const { replicator, dependencies: { monitor } } = this.#log;
    if (this.#mostFreeBytes === undefined) return false;
    if (monitor.ownFreeBytes > this.#mostFreeBytes * (1 - lostShare)) return false;
    const receivedBytes = replicator.shards.reduce((sum, it) => sum + it.addedBytes, 0);
    return receivedBytes > this.#allowedBytes;
  }

  /** True if a shard's copy has received more than its even share of the log's allowance. */
  hasGrown(shard: Shard): boolean {
    return shard.addedBytes > this.#allowedBytes / this.#log.definition.shards;
  }

  /** Samples the free space. The count of received bytes restarts when the disk becomes short. */
  review(): void {
    const { replicator, dependencies: { monitor } } = this.#log;
    if (!monitor.isOwnDiskShort) {
      this.#mostFreeBytes = undefined;
      return;
    }
    if (this.#mostFreeBytes === undefined) {
      for (const shard of replicator.shards) shard.addedBytes = 0;
    }
    this.#mostFreeBytes = Math.max(this.#mostFreeBytes ?? 0, monitor.ownFreeBytes);
  }

  get #allowedBytes(): number {
    return (this.#mostFreeBytes ?? Infinity) * writtenShare / this.#log.dependencies.hostedLogs();
  }
}
