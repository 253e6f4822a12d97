/**
 * An open region: the bytes that a program writes to, next to the image of the last commit.
 *
 * A commit copies the dirty pages into the image and checkpoints them. An update does that before
 * the next one starts, so it can be undone by copying its pages back. The bytes are a shared
 * WebAssembly memory because that, unlike a plain buffer, is page-aligned.
 */
import { pageBytes } from "@mycnet/protocols/pages";
import {
  abortSafely,
  asPromise,
  type AttachOptions,
  bindMethods,
  errorFields,
  type Host,
  invalidOption,
  type ModuleMemory,
  MycnetError,
  option,
  pauseWriters,
  type PrimaryRegion,
  RateLimitedLogger,
  type Region,
  type RegionCommit,
  type SharedRegion,
  validateStrictly,
} from "../../../core/mod.ts";
import type { ScanMode } from "../written_pages.ts";
import { copyInTurns, type RegionImage } from "./image.ts";
import type { Leadership } from "./leadership.ts";
import { hasUnwoundModule, isTrap, ModuleHeap, wasmPageBytes } from "./module_heap.ts";
import { TrackedBytes, type TrackingSetting } from "./tracked_bytes.ts";
import { type Change, UpdateQueue } from "./update_queue.ts";

/** Until tracking is reset, each update of a batch also copies the pages of those before it. */
const updatesPerReset = 8;

export interface RegionSetup {
  readonly host: Host;
  readonly name: string;
  readonly primary: Leadership;
  readonly image: RegionImage;
  readonly tracking: TrackingSetting;
  readonly everyMs: number | undefined;
  requireBackup(): boolean;
  closed(): void;
}

/** The {@linkcode Region} that a program has open. */
export class OpenRegion implements PrimaryRegion {
  static {
    bindMethods(this);
  }

  readonly name: string;
  readonly bytes: Region["bytes"];
  readonly shared: SharedRegion;
  readonly epoch: number;
  readonly tracking: Region["tracking"];
  /** A mistake in the program that keeps its module from working, with the remedy. */
  mistake: string | undefined;
  readonly #setup: RegionSetup;
  readonly #own: TrackedBytes;
  #heap: ModuleHeap | undefined;
  readonly #updates = new UpdateQueue((changes) => this.#runUpdates(changes));
  #isUpdating = false;
  /** Tells the program to stop using the region. In a planned move, that precedes the close. */
  readonly #over = new AbortController();
  readonly #closed = new AbortController();
  #isWatched = false;
  #finalCommit: Promise<unknown> | undefined;
  readonly #deposed = () => this.#close(this.#setup.primary.signal.reason);

  /** Opens a region with a copy of the image. */
  static async of(setup: RegionSetup): Promise<OpenRegion> {
    const { host, image, primary } = setup;
    const length = holdsHeap(primary) ? pageBytes : primary.record.bytes;
    const size = Math.ceil(length / wasmPageBytes);
    const { buffer } = new WebAssembly.Memory({ initial: size, maximum: size, shared: true });
    // TypeScript gives every memory's buffer the type ArrayBuffer, also a shared one.
    const bytes = new Uint8Array(buffer as unknown as SharedArrayBuffer, 0, length);
    await copyInTurns(host, image.bytes.subarray(0, length), bytes, primary.signal);
    primary.signal.throwIfAborted();
    return new OpenRegion(setup, bytes);
  }

  private constructor(setup: RegionSetup, bytes: Region["bytes"]) {
    const { host, name, primary, tracking, everyMs } = this.#setup = setup;
    this.name = name;
    this.bytes = bytes;
    this.shared = { bytes, gate: new Int32Array(new SharedArrayBuffer(8)) };
    this.epoch = primary.epoch;
    this.#own = new TrackedBytes(bytes, setup.image, 0, tracking);
    this.tracking = this.#own.tracking;
    const { missing } = this.tracking;
    if (missing !== undefined) {
      host.log.info("Dirty page tracking is unavailable; each commit compares the whole region.", {
        memory: name,
        missing,
      });
    }
    primary.signal.addEventListener("abort", this.#deposed);
    if (everyMs !== undefined) void this.#commitEvery(everyMs);
  }

  get backup(): string | undefined {
    return this.#setup.primary.backup;
  }

  get signal(): AbortSignal {
    this.#isWatched = true;
    return this.#over.signal;
  }

  /** True once the program has read {@linkcode signal}. Until then it cannot react to an abort. */
  get isWatched(): boolean {
    return this.#isWatched;
  }

  /** The most memory that the program's copy takes, in bytes. */
  get size(): number {
    return this.#setup.primary.record.bytes;
  }

  attach(memory: ModuleMemory, options: AttachOptions = {}): boolean {
    const { primary, image, tracking } = this.#setup;
    const refusal = (problem: string) => invalidOption("region.attach", problem);
    validateStrictly("region.attach", options, { grow: option.function });
    this.#closed.signal.throwIfAborted();
    if (!holdsHeap(primary)) {
      throw refusal(
        "give hostRegion a version that names the module's build, and delete the region that " +
          `was created without one: \`mycnet memory remove ${this.name}\``,
      );
    }
    if (!(memory instanceof WebAssembly.Memory)) throw refusal("expected a WebAssembly.Memory");
    if (this.#heap !== undefined) throw refusal("the region already has a memory");
    this.#checkOutsideUpdate("region.attach");
    this.#heap = new ModuleHeap(memory, { ...options, spec: primary.record, image, tracking });
    return this.#heap.isRestored;
  }

  async commit(): Promise<RegionCommit> {
    const { image } = this.#setup;
    this.#checkOutsideUpdate("region.commit");
    this.#updates.flush();
    const { pages, released } = this.#whilePaused(() => {
      return { pages: this.#keepWrites(), released: image.unsent.send() };
    });
    const checkpoint = await released;
    return { checkpoint, pages, backup: await this.#backed() };
  }

  async update<T>(change: () => T): Promise<T> {
    this.#checkOutsideUpdate("region.update");
    if (Object.prototype.toString.call(change) !== "[object Function]") throw notSynchronous();
    return await this.#updates.add(change);
  }

  /** Aborts once the region accepts no more commits. */
  get closed(): AbortSignal {
    return this.#closed.signal;
  }

  /** True from {@linkcode announceMove} until the region is closed. */
  get isClosing(): boolean {
    return this.#over.signal.aborted && !this.closed.aborted;
  }

  /** Aborts the signal. Commits are accepted until the region is closed. */
  announceMove(): void {
    this.#abort(new MycnetError("closed", `region "${this.name}" is moving to another node`));
  }

  close(): void {
    const { host, everyMs } = this.#setup;
    this.#updates.flush();
    // The program counts on the next periodic commit. The handover waits for this checkpoint.
    if (this.isClosing && everyMs !== undefined) {
      this.#finalCommit = this.commit().catch((error) => {
        host.log.warn("Final commit failed.", { memory: this.name, ...errorFields(error) });
      });
    }
    this.discard();
  }

  /** Settles with the commit that {@linkcode close} has started, if any. Never rejects. */
  get finalCommit(): Promise<unknown> | undefined {
    return this.#finalCommit;
  }

  /** Closes the region without a final commit. */
  discard(): void {
    this.#close(new MycnetError("closed", `region "${this.name}" was closed`));
  }

  [Symbol.asyncDispose](): Promise<void> {
    this.close();
    return Promise.resolve();
  }

  #checkOutsideUpdate(method: string): void {
    if (this.#isUpdating) throw invalidOption(method, "cannot be called inside region.update");
  }

  async #runUpdates(changes: readonly Change[]): Promise<PromiseSettledResult<unknown>[]> {
    const { outcomes, released } = this.#whilePaused(() => {
      this.#keepWrites(); // Earlier writes are not an update's to undo.
      // Requested first, because a trap closes the region, which sends what is waiting.
      const released = this.#setup.image.unsent.sendSoon();
      const outcomes = changes.map((change, at) => {
        const left = changes.length - 1 - at;
        return this.#tryChange(change, left % updatesPerReset === 0 ? "reset" : "peek");
      });
      return { released, outcomes };
    });
    await released;
    await this.#backed();
    return outcomes;
  }

  /** Runs the synchronous part of a commit or an update, while no Worker writes. */
  #whilePaused<T>(work: () => T): T {
    const { host, primary } = this.#setup;
    this.#closed.signal.throwIfAborted();
    if (primary.full) {
      const message = `128 MiB of changes to "${this.name}" are waiting for its backup`;
      throw new MycnetError("overloaded", message);
    }
    const sinceMs = host.now();
    using _pause = pauseWriters(host, this.shared);
    const result = work();
    primary.paused(host.now() - sinceMs);
    return result;
  }

  /** Copies the written pages to the image, and counts them. @throws `too_large`. */
  #keepWrites(mode?: ScanMode): number {
    const heapPages = this.#heap?.keepWrites(mode) ?? 0;
    const pages = this.#own.takeWritten(mode);
    this.#own.keep(pages);
    return heapPages + pages.length;
  }

  #tryChange(change: Change, mode: ScanMode): PromiseSettledResult<unknown> {
    const heapBytes = this.#heap?.bytes;
    try {
      const value = this.#runChange(change);
      this.#closed.signal.throwIfAborted();
      this.#keepWrites(mode);
      return { status: "fulfilled", value };
    } catch (reason) {
      if (!this.closed.aborted) this.#undo(reason, this.#heap?.bytes !== heapBytes);
      return { status: "rejected", reason };
    }
  }

  #runChange(change: Change): unknown {
    this.#closed.signal.throwIfAborted();
    this.#isUpdating = true;
    try {
      const value = change();
      const pending = asPromise(value);
      if (pending === undefined) return value;
      pending.catch(() => {});
      this.discard(); // The rest of the function would write half an update.
      throw notSynchronous();
    } finally {
      this.#isUpdating = false;
    }
  }

  /** Undoes an update. Globals and growth cannot be undone, so those need a new instance. */
  #undo(error: unknown, hasGrown: boolean): void {
    this.#own.undo(this.#own.takeWritten());
    if (this.#heap === undefined) return;
    this.#heap.undoWrites();
    if (this.#heap.isStaleBuffer(error)) {
      this.mistake = `the module of region "${this.name}" has not noticed that its memory grew; ` +
        "pass `grow` to region.attach";
    }
    if (!hasGrown && !isTrap(error) && !hasUnwoundModule(error)) return;
    this.#setup.host.log.warn("An update failed; the region's callback starts again.", {
      memory: this.name,
      ...errorFields(error),
    });
    const reason = new MycnetError("closed", `the module of region "${this.name}" is restarting`);
    // A larger memory, or a stack with less room, still serves the calls in flight.
    if (isTrap(error)) this.#close(reason);
    else this.#abort(reason);
  }

  async #backed(): Promise<string | undefined> {
    const { primary, requireBackup } = this.#setup;
    const skipsBackup = primary.isAloneByPlan && !requireBackup();
    return skipsBackup ? undefined : await primary.backed(requireBackup);
  }

  async #commitEvery(ms: number): Promise<void> {
    const { host } = this.#setup;
    const log = new RateLimitedLogger(host);
    while (true) {
      try {
        await host.sleep(ms, this.#closed.signal);
        await this.commit();
      } catch (error) {
        if (this.#closed.signal.aborted) return;
        log.say("warn", "Periodic commit failed.", { memory: this.name, ...errorFields(error) });
      }
    }
  }

  #close(reason: unknown): void {
    if (this.#closed.signal.aborted) return;
    const { primary, image, closed } = this.#setup;
    primary.signal.removeEventListener("abort", this.#deposed);
    this.#own[Symbol.dispose]();
    this.#heap?.[Symbol.dispose]();
    if (!image.unsent.isEmpty) image.checkpointWanted();
    closed();
    this.#closed.abort(this.#over.signal.reason ?? reason);
    this.#abort(reason);
  }

  #abort(reason: unknown): void {
    if (this.#over.signal.aborted) return;
    abortSafely(this.#over, reason, (error) => {
      this.#setup.host.log.error("Abort listener of a region threw.", errorFields(error));
    });
  }
}

function holdsHeap({ record }: Leadership): boolean {
  return (record.details?.length ?? 0) > 0;
}

function notSynchronous(): Error {
  return invalidOption("region.update", "expected a synchronous function");
}
