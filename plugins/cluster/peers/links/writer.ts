/**
 * The output side of a link: writes the machine's queued bytes to the connection once per event
 * loop turn, or as soon as a batch is full.
 *
 * Output of one turn coalesces in the machine. A microtask passes it to the connection one slice at
 * a time, with one write outstanding. Meanwhile the machine fills other buffers, and gets each back
 * once it is written. A busy link therefore writes large chunks, and an idle one writes at once.
 * With a batching delay, small output waits for more, but critical messages never wait.
 *
 * A socket with free buffer space completes a write within the same turn. The writer therefore
 * yields to the event loop after a few consecutive writes. Otherwise, compressing a large message
 * slice by slice would block for as long as compressing it whole. The tail of a frame left over
 * from the last write (protocols/frame/writer.ts) is sent with the rest of the turn's output.
 *
 * The two ends of a busy link tend to alternate: one reads 256 requests and writes all their
 * responses while the other waits. So after a read, one write may go out early, and both ends work
 * in parallel. The halved batches are then too small to be split again. With one core per end, this
 * gives a third more calls per second. On a shared core it gains nothing, and may cost a sixth of
 * the CPU time.
 */
import { type Connection, type Host, MycnetError, type Timer } from "../../../../core/mod.ts";

/** The part of the link machine that the writer uses. */
export interface OutputSource {
  /** How many bytes are queued. */
  readonly outputBytes: number;
  /** True if a critical message is queued. */
  readonly urgent: boolean;
  /** True if only the tail of a frame is queued. It may wait for more output. */
  readonly lingers: boolean;
  /** Returns the next bytes to write. The caller owns the buffer until it calls `giveBack`. */
  takeOutput(): Uint8Array | undefined;
  /** Returns a buffer for reuse. */
  giveBack(buffer: Uint8Array): void;
}

/** The settings for write batching. */
export interface Batch {
  /** The number of queued bytes that triggers an immediate write. Default 64 KiB. */
  readonly maxBytes: number;
  /**
   * How long a smaller batch waits for more output. Default 0: until the end of the event loop
   * turn.
   */
  readonly delayMs: number;
}

/** The defaults of {@linkcode Batch}. */
export const defaultBatch: Batch = Object.freeze({ maxBytes: 64 * 1024, delayMs: 0 });

/** Between datacenters, messages wait for this share of the round trip to be batched. */
const wanDelay = { share: 1 / 80, maxMs: 4 } as const;

/** The number of queued bytes that triggers the early write after a read. */
const earlyBytes = 12 * 1024;

/** The number of consecutive writes after which the writer yields to the event loop. */
const writesInARow = 8;

/**
 * The microtasks that a resumed sender gets to queue its message: one await, one inside an async
 * function, and one spare.
 */
const turnsPerWaiter = 3;

/**
 * The maximum number of waiting senders, whatever their size. It bounds senders that do not await
 * their sends.
 */
const maxWaiters = 65_536;

export interface WriterSetup {
  readonly source: OutputSource;
  readonly connection: Connection;
  readonly host: Pick<Host, "after" | "barrier">;
  readonly batch?: Partial<Batch>;
  /** Runs after each buffer is taken, which frees space in the source. */
  took(): void;
}

/** Writes a link's output to its connection. */
export class LinkWriter {
  readonly #setup: WriterSetup;
  readonly #source: OutputSource;
  #batch: Batch;
  #leastDelayMs = 0;
  #wanDelayMs: number | undefined;
  #scheduled = false;
  #delay: Timer | undefined;
  #writing: Uint8Array | undefined;
  #finishing = false;
  #stopped = false;
  #row = 0;
  #lingering = false;
  #mayBeEarly = false;
  readonly #flush = () => {
    this.#scheduled = false;
    this.flush();
  };
  readonly #written = () => {
    const buffer = this.#writing;
    if (buffer === undefined) return;
    this.#writing = undefined;
    this.#source.giveBack(buffer);
    if (this.#source.outputBytes === 0) this.#row = 0;
    else if (++this.#row >= writesInARow) {
      this.#row = 0;
      this.#scheduled = true;
      this.#setup.host.barrier().then(this.#flush);
      return;
    }
    if (this.#source.lingers) this.#linger();
    else if (this.#batch.delayMs === 0 || this.#finishing) this.flush();
    else if (this.#source.outputBytes > 0) this.schedule();
  };
  readonly #lingered = () => {
    this.#lingering = false;
    if (!this.#scheduled) this.flush();
  };

  constructor(setup: WriterSetup) {
    this.#setup = setup;
    this.#source = setup.source;
    this.#batch = { ...defaultBatch, ...setup.batch };
  }

  /** Raises the batching delay above the configured one; 0 restores that. */
  delayAtLeast(delayMs: number): void {
    this.#leastDelayMs = delayMs;
    this.#setDelay();
  }

  /** Reports a round trip between datacenters. The shortest one sets the batching delay. */
  measuredWan(roundTripMs: number): void {
    const delayMs = Math.min(wanDelay.maxMs, Math.round(roundTripMs * wanDelay.share));
    if (delayMs >= (this.#wanDelayMs ?? Infinity)) return;
    this.#wanDelayMs = delayMs;
    this.#setDelay();
  }

  #setDelay(): void {
    const configured = { ...defaultBatch, ...this.#setup.batch };
    const delayMs = Math.max(configured.delayMs, this.#leastDelayMs, this.#wanDelayMs ?? 0);
    this.#batch = { ...configured, delayMs };
  }

  /**
   * Holds the tail of the last write until more output is queued, or this event loop turn has
   * ended.
   */
  #linger(): void {
    if (this.#lingering) return;
    this.#lingering = true;
    this.#setup.host.barrier().then(this.#lingered);
  }

  /** Reports a read. One early write is then allowed, unless there is a batching delay. */
  heard(): void {
    this.#mayBeEarly = this.#batch.delayMs === 0;
  }

  /** Schedules a write at the end of this turn, or after the batching delay. */
  schedule(): void {
    if (this.#writing !== undefined || this.#stopped) return;
    const { maxBytes } = this.#batch;
    const enough = this.#mayBeEarly ? Math.min(earlyBytes, maxBytes) : maxBytes;
    if (this.#source.outputBytes >= enough) {
      this.#mayBeEarly = false;
      this.flush();
      return;
    }
    if (this.#scheduled) return;
    if (this.#batch.delayMs === 0 || this.#finishing || this.#source.urgent) {
      this.#scheduled = true;
      queueMicrotask(this.#flush);
      return;
    }
    this.#delay ??= this.#setup.host.after(this.#batch.delayMs, () => {
      this.#delay = undefined;
      this.flush();
    });
  }

  /** Writes the queued output at once, unless a write is outstanding. */
  flush(): void {
    if (this.#writing !== undefined || this.#stopped) return;
    this.#delay?.[Symbol.dispose]();
    this.#delay = undefined;
    const buffer = this.#source.takeOutput();
    if (buffer !== undefined && buffer.length > 0) {
      this.#writing = buffer;
      this.#setup.connection.write(buffer, this.#written);
      this.#setup.took();
    } else if (this.#finishing) {
      this.#stopped = true;
      this.#setup.connection.close();
    }
  }

  /**
   * Writes the remaining output, then closes the connection. Asynchronous, because the machine may
   * still be queuing.
   */
  finish(): void {
    this.#finishing = true;
    if (this.#scheduled || this.#writing !== undefined || this.#stopped) return;
    this.#scheduled = true;
    queueMicrotask(this.#flush);
  }

  /** Stops writing because the connection is gone. The outstanding buffer is not returned. */
  stop(): void {
    this.#stopped = true;
    this.#writing = undefined;
    this.#delay?.[Symbol.dispose]();
    this.#delay = undefined;
  }
}

interface Waiter {
  resolve(): void;
  reject(reason: unknown): void;
}

/**
 * A FIFO queue of senders that wait for space in the link's send buffer.
 *
 * Senders are resumed one at a time, with a few microtasks in between for each to queue its
 * message. If all were resumed at once, a thousand senders would see space for one message and
 * queue a thousand.
 */
export class WriteWaiters {
  readonly #full: () => boolean;
  readonly #maxHeldBytes: number;
  #heldBytes = 0;
  readonly #waiters = new Set<Waiter>();
  #releasing = false;
  #closed: MycnetError | undefined;

  /**
   * @param full Returns true while the send buffer is full.
   * @param maxHeldBytes The limit on the bytes held by all waiting senders.
   */
  constructor(full: () => boolean, maxHeldBytes: number) {
    this.#full = full;
    this.#maxHeldBytes = maxHeldBytes;
  }

  get size(): number {
    return this.#waiters.size;
  }

  /** Returns an empty queue of the same link, for senders that wait for another kind of space. */
  sibling(full: () => boolean): WriteWaiters {
    const sibling = new WriteWaiters(full, this.#maxHeldBytes);
    sibling.#closed = this.#closed;
    return sibling;
  }

  /**
   * Resolves when there is space, in FIFO order. Rejects with the signal's reason, with
   * `unavailable` when the link closes, or with `overloaded` if `maxHeldBytes` or `maxWaiters`
   * would be exceeded.
   */
  wait(signal?: AbortSignal, heldBytes = 0): Promise<void> {
    if (this.#closed !== undefined) return Promise.reject(this.#closed);
    if (signal?.aborted) return Promise.reject(signal.reason);
    if (this.#waiters.size >= maxWaiters) {
      const message = `${maxWaiters} senders are already waiting for a peer that is not reading`;
      return Promise.reject(new MycnetError("overloaded", message));
    }
    if (heldBytes > 0 && this.#heldBytes + heldBytes > this.#maxHeldBytes) {
      const message = `${this.#heldBytes} bytes are already waiting for a peer that is not reading`;
      return Promise.reject(new MycnetError("overloaded", message));
    }
    this.#heldBytes += heldBytes;
    return new Promise((resolve, reject) => {
      const settle = () => {
        this.#waiters.delete(waiter);
        this.#heldBytes -= heldBytes;
        signal?.removeEventListener("abort", abort);
      };
      const waiter: Waiter = {
        resolve: () => (settle(), resolve()),
        reject: (reason) => (settle(), reject(reason)),
      };
      const abort = () => waiter.reject(signal!.reason);
      signal?.addEventListener("abort", abort, { once: true });
      this.#waiters.add(waiter);
      this.made();
    });
  }

  /** Resumes waiting senders until the buffer is full again. */
  made(): void {
    if (this.#releasing || this.#waiters.size === 0 || this.#full()) return;
    this.#releasing = true;
    this.#release();
  }

  /** Rejects all current and future waiters. */
  close(reason: string): void {
    if (this.#closed !== undefined) return;
    this.#closed = new MycnetError("unavailable", reason);
    for (const waiter of [...this.#waiters]) waiter.reject(this.#closed);
  }

  async #release(): Promise<void> {
    for (const waiter of this.#waiters) {
      if (this.#full()) break;
      waiter.resolve();
      for (let turn = 0; turn < turnsPerWaiter; turn++) await undefined;
    }
    this.#releasing = false;
  }
}
