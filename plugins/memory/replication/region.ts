/**
 * An open region: the bytes that a program writes to, next to the image of the last commit.
 *
 * A commit copies the dirty pages into the image and checkpoints them. An update does that before
 * the next one starts, so it can be undone by copying its pages back. Calls of
 * `run` are never undone alone, so one copy serves all those of a batch. The bytes are a shared
 * WebAssembly memory because that, unlike a plain buffer, is page-aligned.
 */
import { pageBytes } from "@mycnet/protocols/pages";
import {
  abortSafely,
  asPromise,
  type AttachOptions,
  bindMethods,
  currentCall,
  errorFields,
  type Host,
  invalidOption,
  type ModuleMemory,
  MycnetError,
  NeverRunError,
  option,
  type ParentCall,
  pauseWriters,
  type PrimaryRegion,
  RateLimitedLogger,
  type Region,
  type RegionCommit,
  type RegionRunOptions,
  type SharedRegion,
  textOf,
  validateStrictly,
} from "../../../core/mod.ts";
import type { ScanMode } from "../written_pages.ts";
import { encodeHeader, headerOf, headerPage } from "./heap_layout.ts";
import { copyInTurns, type RegionImage } from "./image.ts";
import type { Leadership } from "./leadership.ts";
import { hasUnwoundModule, isTrap, ModuleHeap, wasmPageBytes } from "./module_heap.ts";
import { TrackedBytes, type TrackingSetting } from "./tracked_bytes.ts";
import { type Change, UpdateQueue } from "./update_queue.ts";

/** Until tracking is reset, each update of a batch also copies the pages of those before it. */
const updatesPerReset = 8;
const runRules = { useReserve: option.boolean, discard: option.boolean };

/** How often each served call has used a region. Only one that has done so once can be repeated. */
const uses = new WeakMap<ParentCall, number>();

type Outcome = PromiseSettledResult<unknown>;

export interface RegionSetup {
  readonly host: Host;
  readonly name: string;
  readonly primary: Leadership;
  readonly image: RegionImage;
  readonly tracking: TrackingSetting;
  readonly everyMs: number | undefined;
  readonly fingerprint: string | undefined;
  requireBackup(): boolean;
  /** Called when `update` has undone writes to a module's heap. */
  undidHeap(): void;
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
  /** The error that has stopped the module in mid-call, if any. */
  trap: unknown;
  readonly wasLoaded: boolean;
  readonly #setup: RegionSetup;
  readonly #own: TrackedBytes;
  #heap: ModuleHeap | undefined;
  readonly #updates = new UpdateQueue((changes) => this.#runUpdates(changes));
  #isUpdating = false;
  /** True if the region was closed so that the module gets a new instance. */
  #isRestarting = false;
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
    // A saved file has only the image, so that needs the version before the heap's first commit.
    if (holdsHeap(primary) && headerOf(image.bytes) === undefined) {
      image.write([0], encodeHeader({ bytes: 0, version: primary.record.details! }), headerPage);
      image.checkpointWanted();
    }
    return new OpenRegion(setup, bytes);
  }

  private constructor(setup: RegionSetup, bytes: Region["bytes"]) {
    const { host, name, primary, tracking, everyMs } = this.#setup = setup;
    this.name = name;
    this.bytes = bytes;
    this.shared = { bytes, gate: new Int32Array(new SharedArrayBuffer(8)) };
    this.epoch = primary.epoch;
    this.wasLoaded = primary.record.isLoaded === true;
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

  /** See {@linkcode ModuleHeap.usage}. Zero without a heap. */
  get heapUsage(): number {
    return this.#heap?.usage ?? 0;
  }

  attach(memory: ModuleMemory, options: AttachOptions = {}): boolean {
    const { primary, image, tracking, fingerprint } = this.#setup;
    const refusal = (problem: string) => invalidOption("region.attach", problem);
    validateStrictly("region.attach", options, { grow: option.function });
    this.#closed.signal.throwIfAborted();
    if (!holdsHeap(primary)) {
      throw refusal(
        "give hostRegion the options version and module, and delete the region that " +
          `was created without them: \`mycnet memory remove ${this.name}\``,
      );
    }
    if (!(memory instanceof WebAssembly.Memory)) throw refusal("expected a WebAssembly.Memory");
    if (this.#heap !== undefined) throw refusal("the region already has a memory");
    this.#checkOutsideUpdate("region.attach");
    const spec = primary.record;
    this.#heap = new ModuleHeap(memory, { ...options, spec, image, tracking, fingerprint });
    return this.#heap.isRestored;
  }

  async commit(): Promise<RegionCommit> {
    const { image } = this.#setup;
    this.#checkOutsideUpdate("region.commit");
    countUse();
    this.#updates.flush();
    const { pages, released } = this.#whilePaused(() => {
      return { pages: this.#keepWrites(), released: image.unsent.send() };
    });
    const checkpoint = await released;
    const backup = await this.#backed();
    this.#forgetLoad();
    return { checkpoint, pages, backup };
  }

  update<T>(change: () => T): Promise<T> {
    return this.#enqueue("region.update", "update", change);
  }

  async run<T>(call: () => T, options?: RegionRunOptions): Promise<T> {
    if (options !== undefined) validateStrictly("region.run", options, runRules);
    const keeping = options?.useReserve ? "reserve" : "run";
    return await this.#enqueue("region.run", options?.discard ? "discard" : keeping, call);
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
    if (!this.#isUpdating) return;
    throw invalidOption(method, "cannot be called inside region.update or region.run");
  }

  async #enqueue<T>(method: string, kind: Change["kind"], call: () => T): Promise<T> {
    this.#checkOutsideUpdate(method);
    if (Object.prototype.toString.call(call) !== "[object Function]") throw notSynchronous(kind);
    const served = countUse();
    try {
      return await this.#updates.add(kind, call);
    } catch (error) {
      const wasBehindRestart = this.#isRestarting && error === this.closed.reason;
      const isOnlyUse = served === undefined || uses.get(served) === 1;
      // A handler that uses `update` may have done something before it that must not be repeated.
      const isRepeatable = wasBehindRestart && isOnlyUse && kind !== "update";
      throw isRepeatable ? new NeverRunError(textOf(error)) : error;
    }
  }

  async #runUpdates(changes: readonly Change[]): Promise<Outcome[]> {
    const { outcomes, released } = this.#whilePaused(() => {
      // Earlier writes are not an update's to undo.
      if (!keepsOnThrow(changes[0])) this.#keepWrites();
      // Requested first, because a trap closes the region, which sends what is waiting.
      const released = this.#setup.image.unsent.sendSoon();
      return { released, outcomes: this.#runInOrder(changes) };
    });
    await released;
    await this.#backed();
    this.#forgetLoad();
    return outcomes;
  }

  #runInOrder(changes: readonly Change[]): Outcome[] {
    const outcomes: Outcome[] = [];
    while (outcomes.length < changes.length) {
      const start = outcomes.length;
      const change = changes[start];
      if (change.kind === "update") {
        const left = changes.length - 1 - start;
        outcomes.push(this.#tryUpdate(change, left % updatesPerReset === 0 ? "reset" : "peek"));
      } else if (change.kind === "discard") outcomes.push(this.#runAndDiscard(change));
      else {
        let end = start + 1;
        while (changes[end]?.kind === change.kind) end++;
        for (const outcome of this.#runTogether(changes.slice(start, end))) outcomes.push(outcome);
      }
    }
    return outcomes;
  }

  /** Runs calls and then keeps their writes. If one breaks the module, none has any effect. */
  #runTogether(changes: readonly Change[]): Outcome[] {
    const outcomes: Outcome[] = [];
    for (const change of changes) {
      const outcome = this.#attempt(change);
      const failure = this.#fatalFailure(change, outcome);
      if (failure === undefined) {
        outcomes.push(outcome);
        continue;
      }
      this.#restartAfter(failure.reason);
      const discarded = rejected(this.closed.reason);
      return changes.map((it) => it === change ? failure : discarded);
    }
    this.#keepWrites();
    return outcomes;
  }

  /** Returns the failure of a call whose writes cannot be kept. */
  #fatalFailure({ kind }: Change, outcome: Outcome): PromiseRejectedResult | undefined {
    if (outcome.status === "rejected" && this.#endsInstance(outcome.reason)) return outcome;
    try {
      this.#heap?.checkRoom(kind === "reserve");
      return undefined;
    } catch (error) {
      return rejected(error);
    }
  }

  #endsInstance(error: unknown): boolean {
    if (this.closed.aborted) return true;
    return this.#heap !== undefined && (isTrap(error) || hasUnwoundModule(error));
  }

  /** The program may have got handles during the call, so a module's instance cannot go on. */
  #runAndDiscard(change: Change): Outcome {
    const outcome = this.#attempt(change);
    if (this.#heap !== undefined) this.#restart();
    else if (!this.closed.aborted) this.#own.undo(this.#own.takeWritten());
    return outcome;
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

  #tryUpdate(change: Change, mode: ScanMode): Outcome {
    const heapBytes = this.#heap?.bytes;
    let outcome = this.#attempt(change);
    try {
      if (outcome.status === "fulfilled") this.#keepWrites(mode);
    } catch (error) {
      outcome = rejected(error);
    }
    if (outcome.status === "rejected" && !this.closed.aborted) {
      this.#undo(outcome.reason, this.#heap?.bytes !== heapBytes);
    }
    return outcome;
  }

  #attempt(change: Change): Outcome {
    try {
      const value = this.#runChange(change);
      this.#closed.signal.throwIfAborted();
      return { status: "fulfilled", value };
    } catch (error) {
      if (this.#heap?.isStaleBuffer(error)) {
        this.mistake = `the module of region "${this.name}" has not noticed that its memory ` +
          "grew; pass `grow` to region.attach";
      }
      return rejected(error);
    }
  }

  #runChange({ kind, call }: Change): unknown {
    this.#closed.signal.throwIfAborted();
    this.#isUpdating = true;
    try {
      const value = call();
      const pending = asPromise(value);
      if (pending === undefined) return value;
      pending.catch(() => {});
      this.discard(); // The rest of the function would write half an update.
      throw notSynchronous(kind);
    } finally {
      this.#isUpdating = false;
    }
  }

  /** Undoes an update. Globals and growth cannot be undone, so those need a new instance. */
  #undo(error: unknown, hasGrown: boolean): void {
    this.#own.undo(this.#own.takeWritten());
    if (this.#heap === undefined) return;
    this.#heap.undoWrites();
    this.#setup.undidHeap();
    if (isTrap(error)) return this.#restartAfter(error);
    if (!hasGrown && !hasUnwoundModule(error)) return;
    // A larger memory, or a stack with less room, still serves the calls in flight.
    this.#logRestart(error);
    this.#abort(this.#restartReason());
  }

  #restartAfter(error: unknown): void {
    if (this.closed.aborted) return;
    if (isTrap(error) || hasUnwoundModule(error)) this.trap = error;
    this.#logRestart(error);
    this.#restart();
  }

  #restart(): void {
    if (this.closed.aborted) return;
    this.#isRestarting = true;
    this.#close(this.#restartReason());
  }

  #restartReason(): MycnetError {
    return new MycnetError("closed", `the module of region "${this.name}" is restarting`);
  }

  #logRestart(error: unknown): void {
    this.#setup.host.log.warn("An update failed; the region's callback starts again.", {
      memory: this.name,
      ...errorFields(error),
    });
  }

  /** Called after a commit, which holds what the callback has done about a load. */
  #forgetLoad(): void {
    const { primary } = this.#setup;
    if (primary.record.isLoaded && !this.closed.aborted) void primary.forgetLoad();
  }

  async #backed(): Promise<string | undefined> {
    const { primary, requireBackup } = this.#setup;
    const skipsBackup = primary.isAloneByPlan && !requireBackup();
    const backup = skipsBackup ? undefined : await primary.backed(requireBackup);
    if (backup === undefined) await primary.dropSavedBackup();
    return backup;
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

function keepsOnThrow({ kind }: Change): boolean {
  return kind === "run" || kind === "reserve";
}

function rejected(reason: unknown): PromiseRejectedResult {
  return { status: "rejected", reason };
}

/** Counts a use of a region by the call that is being served, and returns that call. */
function countUse(): ParentCall | undefined {
  const served = currentCall();
  if (served !== undefined) uses.set(served, (uses.get(served) ?? 0) + 1);
  return served;
}

function notSynchronous(kind: Change["kind"]): Error {
  const method = kind === "update" ? "region.update" : "region.run";
  return invalidOption(method, "expected a synchronous function");
}
