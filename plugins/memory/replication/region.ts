/**
 * An open region: the bytes that a program writes to, next to the image of the last commit.
 *
 * A commit copies the dirty pages into the image and checkpoints them. The bytes are a shared
 * WebAssembly memory because that, unlike a plain buffer, is page-aligned.
 */
import {
  abortSafely,
  bindMethods,
  errorFields,
  type Host,
  MycnetError,
  pauseWriters,
  RateLimitedLogger,
  type Region,
  type RegionCommit,
  type SharedRegion,
  textOf,
} from "../../../core/mod.ts";
import { changedPages, WrittenPages } from "../written_pages.ts";
import { copyInTurns, type RegionImage } from "./image.ts";
import type { Leadership } from "./leadership.ts";

const wasmPageBytes = 65_536;

export interface RegionSetup {
  readonly host: Host;
  readonly name: string;
  readonly primary: Leadership;
  readonly image: RegionImage;
  readonly tracking: "auto" | "comparison";
  readonly everyMs: number | undefined;
  requireBackup(): boolean;
  closed(): void;
}

/** The {@linkcode Region} that a program has open. */
export class OpenRegion implements Region {
  static {
    bindMethods(this);
  }

  readonly name: string;
  readonly bytes: Region["bytes"];
  readonly shared: SharedRegion;
  readonly epoch: number;
  readonly tracking: Region["tracking"] = { by: "kernel" };
  readonly #setup: RegionSetup;
  readonly #written: WrittenPages | undefined;
  /** Tells the program to stop using the region. In a planned move, that precedes the close. */
  readonly #over = new AbortController();
  readonly #closed = new AbortController();
  #isWatched = false;
  #finalCommit: Promise<unknown> | undefined;
  readonly #deposed = () => this.#close(this.#setup.primary.signal.reason);

  /** Opens a region with a copy of the image. */
  static async of(setup: RegionSetup): Promise<OpenRegion> {
    const { host, image, primary } = setup;
    const length = primary.record.bytes;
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
    try {
      if (tracking !== "auto") throw new Error('plugins.replication.tracking: "auto"');
      this.#written = WrittenPages.of(bytes);
    } catch (error) {
      const missing = textOf(error);
      this.tracking = { by: "comparison", missing };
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

  async commit(): Promise<RegionCommit> {
    const { host, primary, requireBackup } = this.#setup;
    this.#closed.signal.throwIfAborted();
    // Checked before taking the dirty pages, which the kernel reports only once.
    if (primary.full) {
      throw new MycnetError(
        "overloaded",
        `128 MiB of changes to "${this.name}" are waiting for its backup`,
      );
    }
    const sinceMs = host.now();
    const pages = this.#copyWritten();
    const released = primary.checkpoint(pages);
    primary.paused(host.now() - sinceMs);
    const checkpoint = await released;
    const skipsBackup = primary.isAloneByPlan && !requireBackup();
    const backup = skipsBackup ? undefined : await primary.backed(requireBackup);
    return { checkpoint, pages: pages.length, backup };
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

  #copyWritten(): number[] {
    const { host, image } = this.#setup;
    using _pause = pauseWriters(host, this.shared);
    const pages = this.#written?.take() ??
      changedPages(this.bytes, image.bytes.subarray(0, this.bytes.length));
    image.write(pages, this.bytes);
    return pages;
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
    const { primary, closed } = this.#setup;
    primary.signal.removeEventListener("abort", this.#deposed);
    this.#written?.[Symbol.dispose]();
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
