/**
 * Flushes all logs of a node together. Whatever their shards did in a turn of the event loop becomes
 * one journal write, and one message for each other node.
 */
import { type Host, withoutCallContext } from "../../../../core/mod.ts";

/** A log, as the flusher sees it. */
export interface Flushable {
  /** Passes the log's writes to its disk, and its messages to the channel. */
  collect(): void;
  /** Applies what is committed. It runs last, so that the disk and the peers need not wait for it. */
  apply(): void;
}

/** Schedules the flushes of a node. */
export class Flusher {
  readonly #host: Host;
  readonly #send: () => void;
  /** The logs to flush when the disk has finished its write. */
  #waiting = new Set<Flushable>();
  /** The logs to flush at the end of this turn. */
  #due = new Set<Flushable>();

  /** @param send writes and sends what the logs have collected. */
  constructor(host: Host, send: () => void) {
    this.#host = host;
    this.#send = send;
  }

  /** Flushes a log at the end of this turn. */
  flushSoon(log: Flushable): void {
    if (this.#due.size === 0) withoutCallContext(() => this.#host.barrier().then(this.#flush));
    this.#due.add(log);
  }

  /** Flushes a log once the disk has finished a write. */
  flushAfterWrite(log: Flushable): void {
    this.#waiting.add(log);
  }

  /** Call this when the disk has finished a write. */
  handleWritten(): void {
    for (const log of this.#waiting) this.flushSoon(log);
    this.#waiting = new Set();
  }

  readonly #flush = (): void => {
    const logs = this.#due;
    this.#due = new Set();
    for (const log of logs) log.collect();
    this.#send();
    for (const log of logs) log.apply();
  };
}
