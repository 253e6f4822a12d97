/**
 * Group commit: the writes of one event loop turn go to disk together.
 *
 * A commit waits for the disk however small it is, so all writers of one turn share a commit, and
 * each is notified of the outcome. A commit may be asynchronous, while the next group collects, or
 * synchronous, as in SQLite. Synchronous commits block the event loop, so slow ones are spaced out
 * to use at most a quarter of its time.
 */
import type { Host, MycnetError, Timer } from "../../../core/mod.ts";

/** A commit that takes longer than this is followed by a pause, in ms. */
const slowCommitMs = 2;
/** The pause after a slow commit, as a multiple of its duration. */
const pauseFactor = 3;

/** Storage that commits writes in groups. */
export interface GroupedDisk {
  /** Starts a group. @throws if nothing can be written. */
  begin(): void;
  /**
   * Commits the group, which is durable when this returns or its promise resolves. If it throws or
   * rejects, the whole group is discarded.
   */
  commit(): void | Promise<void>;
}

/** Called once a write is durable, or with the error if it failed. Must not throw. */
export type CommitCallback = (error?: MycnetError) => void;

/** Batches the writes of one event loop turn into one disk commit. */
export class GroupCommit implements Disposable {
  readonly #host: Pick<Host, "now" | "after">;
  readonly #disk: GroupedDisk;
  /** The callbacks of the open group's writers. */
  #writers: CommitCallback[] = [];
  #open = false;
  /** True while an earlier group is being committed. */
  #busy = false;
  #pause: Timer | undefined;
  #quietUntilMs = -Infinity;

  constructor(host: Pick<Host, "now" | "after">, disk: GroupedDisk) {
    this.#host = host;
    this.#disk = disk;
  }

  /** The number of writers that wait for the open group. */
  get waiting(): number {
    return this.#writers.length;
  }

  /** Opens this turn's group, unless it is open. @throws the storage's error. */
  begin(): void {
    if (this.#open) return;
    this.#disk.begin();
    this.#open = true;
    const waitMs = this.#quietUntilMs === -Infinity ? 0 : this.#quietUntilMs - this.#host.now();
    if (waitMs > 0) this.#pause = this.#host.after(waitMs, () => this.flush());
    else queueMicrotask(() => this.flush());
  }

  /** Registers a callback for this turn's group. @throws as {@linkcode GroupCommit.begin}. */
  tell(committed: CommitCallback): void {
    this.begin();
    this.#writers.push(committed);
  }

  /** Resolves when everything that was written in this turn until now is on disk. */
  written(): Promise<void> {
    return new Promise((resolve, reject) =>
      this.tell((error) => error === undefined ? resolve() : reject(error))
    );
  }

  /** Commits the open group now, or as soon as the previous group is on disk. */
  flush(): void {
    this.#pause?.[Symbol.dispose]();
    this.#pause = undefined;
    if (!this.#open || this.#busy) return;
    const startMs = this.#host.now();
    let later: Promise<void> | void = undefined;
    let failure: MycnetError | undefined;
    try {
      later = this.#disk.commit();
    } catch (error) {
      failure = error as MycnetError;
    }
    if (later === undefined) {
      const tookMs = this.#host.now() - startMs;
      this.#quietUntilMs = tookMs < slowCommitMs ? -Infinity : startMs + tookMs * (1 + pauseFactor);
      return this.end(failure);
    }
    const writers = this.#close();
    this.#busy = true;
    const done = (error?: MycnetError) => {
      this.#busy = false;
      for (const committed of writers) committed(error);
      this.flush();
    };
    later.then(() => done(), done);
  }

  /** Closes the open group and notifies its writers, with an error if the group was discarded. */
  end(error?: MycnetError): void {
    for (const committed of this.#close()) committed(error);
  }

  /** Notifies all waiting writers except the first `but` that their writes were rolled back. */
  undo(but: number, error: MycnetError): void {
    for (const committed of this.#writers.splice(but)) committed(error);
  }

  /** Cancels the scheduled commit. */
  [Symbol.dispose](): void {
    this.#pause?.[Symbol.dispose]();
  }

  #close(): CommitCallback[] {
    this.#open = false;
    const writers = this.#writers;
    this.#writers = [];
    return writers;
  }
}
