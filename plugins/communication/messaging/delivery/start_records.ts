/**
 * Counts the processes that ended while they handled a message (plugins/shared/calls/suspects.ts).
 *
 * A record is stored before a handler starts, and taken back when it ends. One that is found later
 * therefore shows a loss. The records are rows of the table `meta`.
 */
import { type Host, textOf } from "../../../../core/mod.ts";
import {
  isolationOf,
  lossesIfLost,
  lossLimits,
  type Suspects,
  type SuspectSlot,
} from "../../../shared/calls/suspects.ts";
import type { DeliveryStore } from "./store.ts";

/** How many messages may have been handled without a commit when a process ended. */
const maxBatchMessages = 2048;

/** The dependencies of start records. */
export interface StartRecordSetup {
  readonly host: Host;
  readonly store: DeliveryStore;
  readonly suspects: Suspects;
}

/** The losses of the message with a number: its sequence number, or a dead letter's id. */
interface Losses {
  readonly number: number;
  readonly losses: number;
}

/**
 * The start record of one queue of messages, which are handled one at a time.
 *
 * After one loss, a single record covers the messages that follow too, so that loss costs one
 * commit. Suspects have a record each, and wait for a slot.
 */
export class StartRecord {
  readonly #setup: StartRecordSetup;
  readonly #key: string;
  readonly #series: string;
  /** What an earlier process has left. */
  #found: Losses | undefined;
  /** What is in the database, or in its open transaction. */
  #stored: Losses | undefined;
  /** The message whose start is recorded, and its slot if it is a suspect. */
  #started: { readonly number: number; readonly slot: SuspectSlot | undefined } | undefined;

  /** @param series tells apart the numberings that one queue has had. */
  constructor(setup: StartRecordSetup, queue: string, series = "") {
    this.#setup = setup;
    this.#key = `started ${queue}`;
    this.#series = series;
    const [row] = setup.store.read("SELECT value FROM meta WHERE key = ?", this.#key);
    if (row === undefined) return;
    const [storedSeries, number, losses] = JSON.parse(row.value as string);
    this.#stored = { number, losses };
    if (storedSeries === series) this.#found = this.#stored;
  }

  /** Returns how many processes have ended while they handled a message, or 0 if unknown. */
  lossesOf(number: number): number {
    const found = this.#found;
    if (found === undefined || number < found.number) return 0;
    const covered = found.losses === lossLimits.suspect ? maxBatchMessages : 1;
    return number < found.number + covered ? found.losses : 0;
  }

  /** True if `begin` has recorded the start of this message. */
  covers(number: number): boolean {
    const started = this.#started;
    return started !== undefined && (started.slot === undefined || started.number === number);
  }

  /**
   * Waits until a message may run, and records its start.
   * @param unrecorded the losses that a message without a record may have had.
   * @throws the signal's reason.
   */
  async begin(number: number, unrecorded: number, signal: AbortSignal): Promise<void> {
    this.end(number);
    const losses = Math.max(unrecorded, this.lossesOf(number));
    const isolation = isolationOf(losses);
    const slot = isolation && await this.#setup.suspects.acquire(isolation, signal);
    if (signal.aborted) slot?.[Symbol.dispose]();
    signal.throwIfAborted();
    this.#started = { number, slot };
    this.#store({ number, losses: lossesIfLost(losses) });
    await this.#committed();
  }

  /** Calls the handler of the message that has begun. */
  run<T>(label: () => string, handle: () => T): T {
    const slot = this.#started?.slot;
    return slot === undefined ? handle() : slot.run({ label: label() }, handle);
  }

  /** Records that no handler is running. @param next the number of the next message. */
  end(next: number): void {
    const slot = this.#started?.slot;
    this.#started = undefined;
    const losses = this.lossesOf(next);
    if (losses === 0) this.#store(undefined);
    else this.#store(this.#found);
    // The next suspect may kill the process, so this one's outcome must be on disk first.
    if (slot !== undefined) this.#committed().then(() => slot[Symbol.dispose]());
  }

  /** Like `end`, and forgets what earlier processes have left. */
  clear(): void {
    this.#found = undefined;
    this.end(0);
  }

  #store(record: Losses | undefined): void {
    if (record === this.#stored) return;
    const key = this.#key;
    try {
      this.#setup.store.transaction((database) => {
        if (record === undefined) {
          return database.prepare("DELETE FROM meta WHERE key = ?").run(key);
        }
        const value = JSON.stringify([this.#series, record.number, record.losses]);
        return database.prepare("INSERT OR REPLACE INTO meta VALUES (?, ?)").run(key, value);
      });
      this.#stored = record;
    } catch (error) {
      this.#setup.host.log.debug("Cannot record the start of a message", { error: textOf(error) });
    }
  }

  /** The store logs a failed commit. Messages are handled all the same, without a count. */
  #committed(): Promise<void> {
    return this.#setup.store.commits.written().catch(() => {});
  }
}
