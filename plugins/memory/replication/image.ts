/** A region's replica: its bytes as of the last commit. */
import { pageBytes } from "@mycnet/protocols/pages";
import { type Host, MycnetError, type Replica } from "../../../core/mod.ts";
import type { Leadership } from "./leadership.ts";
import { UnsentPages } from "./unsent_pages.ts";

/** Bytes copied per event loop turn. */
const turnBytes = 1024 * 1024;

/** Copies bytes without blocking the event loop. @throws the signal's reason. */
export async function copyInTurns(
  host: Host,
  from: Uint8Array,
  to: Uint8Array,
  signal: AbortSignal,
): Promise<void> {
  for (let at = 0; at < from.length; at += turnBytes) {
    signal.throwIfAborted();
    to.set(from.subarray(at, at + turnBytes), at);
    await host.barrier();
  }
}

interface ImageOwner {
  readonly host: Host;
  isIdle(): boolean;
  disposed(): void;
}

/** The image of a region on its primary or backup. */
export class RegionImage implements Replica {
  readonly name: string;
  /** After an interrupted growth, it is longer than the region, and ends in zeros. */
  bytes: Uint8Array;
  /** Each is called with the pages of a commit, while they still have their old contents. */
  readonly beforeWrite = new Set<(pages: readonly number[]) => void>();
  readonly #owner: ImageOwner;
  #unsent: UnsentPages | undefined;
  #enlarging: AbortController | undefined;

  constructor(name: string, bytes: Uint8Array, owner: ImageOwner) {
    this.name = name;
    this.bytes = bytes;
    this.#owner = owner;
  }

  get idle(): boolean {
    return this.#owner.isIdle() && this.#unsent?.isEmpty !== false;
  }

  /** Takes the checkpoints. Only a primary's image has it. */
  get unsent(): UnsentPages {
    return this.#unsent!;
  }

  lead(primary: Leadership): void {
    this.#cancelEnlarging();
    this.#unsent = new UnsentPages(this.#owner.host, primary);
  }

  applied(): void {
    this.#cancelEnlarging();
  }

  /** An image is always consistent, so the program need not commit. */
  checkpointWanted(): void {
    this.#unsent?.send().catch(() => {}); // The requester learns of a failure itself.
  }

  /** Copies pages from the program's bytes, which start at `firstPage` of the image. */
  write(pages: readonly number[], from: Uint8Array, firstPage: number): void {
    const targets = pages.map((page) => firstPage + page);
    for (const listener of this.beforeWrite) listener(targets);
    for (const page of pages) {
      const contents = from.subarray(page * pageBytes, (page + 1) * pageBytes);
      this.bytes.set(contents, (firstPage + page) * pageBytes);
    }
    this.unsent.add(targets);
  }

  /** Moves to a larger buffer. @throws `unavailable` if the bytes or the role change meanwhile. */
  async enlarge(length: number): Promise<void> {
    if (length <= this.bytes.length) return;
    this.#cancelEnlarging();
    this.#enlarging = new AbortController();
    const { signal } = this.#enlarging;
    const larger = new Uint8Array(length);
    await copyInTurns(this.#owner.host, this.bytes, larger, signal);
    signal.throwIfAborted();
    // Frees the memory at once, and fails an exchange that still writes to the old buffer.
    (this.bytes.buffer as ArrayBuffer).transfer(0);
    this.bytes = larger;
  }

  [Symbol.asyncDispose](): Promise<void> {
    this.#cancelEnlarging();
    this.#owner.disposed();
    return Promise.resolve();
  }

  #cancelEnlarging(): void {
    this.#enlarging?.abort(new MycnetError("unavailable", `"${this.name}" changed as it grew`));
    this.#enlarging = undefined;
  }
}
