/**
 * Tells whether a log's copies are what fills a disk that is below its reserve.
 *
 * Only a state knows its size, so this takes two signs together. The log has taken data, which rules
 * out another program or log. And the free space has fallen, which rules out updates in place.
 */
import type { Shard } from "../shard/shard.ts";
import type { LogContext } from "./context.ts";

/** The part of the free space that must have gone. */
const lostShare = 1 / 4;
/** The part that all logs may take. It is smaller, since stored rows outweigh their entries. */
const writtenShare = 1 / 16;

/** The growth of one log on this node, since its disk fell below the reserve. */
export class Growth {
  readonly #log: LogContext;
  /** The most free space since then. Undefined above the reserve. */
  #mostFreeBytes: number | undefined;

  constructor(log: LogContext) {
    this.#log = log;
  }

  /** True if the copies have grown by a notable part of the space that was left. */
  get isFillingDisk(): boolean {
    const { replicator, dependencies: { monitor } } = this.#log;
    if (this.#mostFreeBytes === undefined) return false;
    if (monitor.ownFreeBytes > this.#mostFreeBytes * (1 - lostShare)) return false;
    return replicator.shards.reduce((sum, it) => sum + it.addedBytes, 0) > this.#allowedBytes;
  }

  /** True if a copy has taken more than its part of what the log may take. */
  hasGrown(shard: Shard): boolean {
    return shard.addedBytes > this.#allowedBytes / this.#log.definition.shards;
  }

  /** Follows the free space. */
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
