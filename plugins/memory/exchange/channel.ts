/** The sending end of one memory's replication. */
import {
  type OutgoingChunk,
  pageBytes,
  pageLimits,
  pageRanges,
  PageSender,
} from "@mycnet/protocols/pages";
import { type ChannelStatus, type Host, MycnetError, type PageChannel } from "../../../core/mod.ts";
import type { Bundle } from "./bundle.ts";
import type { ExchangeConfig } from "./config.ts";
import { zstd, zstdRate } from "./zstd.ts";

/** The queue limit of the initial copy, so that checkpoints do not wait behind it. */
const fillQueueBytes = 256 * 1024;
/** The initial copy yields to the event loop after this many pages. */
const turnPages = 256;
/**
 * The initial copy sleeps after skipping zero pages for this long. They wait for no receipt, and an
 * event loop that never idles polls its sockets only on every 61st turn.
 */
const zerosMs = 3;

/** A {@linkcode PageChannel} that sends a `PageSender`'s chunks through a bundle. */
export class Channel implements PageChannel {
  readonly #host: Host;
  readonly #config: ExchangeConfig;
  readonly #bundle: Bundle;
  readonly #id: string;
  readonly #sender: PageSender;
  readonly #over = new AbortController();
  /** Waiters for all chunks below a sequence number to be applied, lowest first. */
  readonly #waiting = new Set<{ readonly sequence: number } & PromiseWithResolvers<void>>();
  #fillPages = 0;

  constructor(host: Host, config: ExchangeConfig, bundle: Bundle, id: string) {
    this.#host = host;
    this.#config = config;
    this.#bundle = bundle;
    this.#id = id;
    this.#sender = new PageSender(zstd, Math.floor(config.deltaCacheBytes / pageBytes));
    bundle.channels.set(id, this);
  }

  get signal(): AbortSignal {
    return this.#over.signal;
  }

  get full(): boolean {
    return this.#sender.lagBytes >= pageLimits.lagBytes;
  }

  async fill(memory: Uint8Array): Promise<void> {
    const sender = this.#sender;
    const { striping, progress } = this.#bundle;
    const hasRoom = () =>
      striping.queuedBytes < fillQueueBytes && sender.lagBytes < pageLimits.lagBytes / 2;
    this.#fillPages = memory.length / pageBytes;
    for (
      let turnEnd = turnPages, zerosSince: number | undefined;
      sender.filledPages < this.#fillPages;
    ) {
      if (!hasRoom()) await progress.until(hasRoom, this.signal);
      this.signal.throwIfAborted();
      const chunk = sender.fill(memory);
      if (chunk !== undefined) this.#queue(chunk);
      zerosSince = chunk === undefined ? zerosSince ?? this.#host.now() : undefined;
      if (zerosSince !== undefined && this.#host.now() - zerosSince >= zerosMs) {
        await this.#host.sleep(1, this.signal);
        zerosSince = this.#host.now();
      }
      if (sender.filledPages < turnEnd) continue;
      turnEnd = sender.filledPages + turnPages;
      await this.#host.barrier();
    }
    await this.#applied();
  }

  checkpoint(...checkpoint: Parameters<PageChannel["checkpoint"]>): Promise<void> {
    if (this.signal.aborted) return Promise.reject(naming(this.signal.reason, checkpoint[2]));
    for (const chunk of this.#sender.checkpoint(...checkpoint)) this.#queue(chunk);
    return this.#applied();
  }

  status(): ChannelStatus {
    const { lagBytes, filledPages, sent } = this.#sender;
    const filled = this.#fillPages === 0 ? 1 : filledPages / this.#fillPages;
    return { lagBytes, filled, ...sent, ways: this.#bundle.paths() };
  }

  /** Ends the channel, and fails everything in flight. */
  end(error: MycnetError): void {
    if (this.signal.aborted) return;
    this.#over.abort(error);
    const failure = naming(error, this.#sender.unacknowledged());
    for (const { reject } of this.#waiting) reject(failure);
    this.#waiting.clear();
    this.#bundle.leave(this.#id);
  }

  [Symbol.dispose](): void {
    this.end(new MycnetError("closed", "the channel was closed"));
  }

  #queue(chunk: OutgoingChunk): void {
    const { striping } = this.#bundle;
    const { compression } = this.#config;
    const compresses = () =>
      compression === "auto" ? striping.bandwidth < zstdRate : compression === "always";
    striping.push({
      id: this.#id,
      size: chunk.buffer.length,
      urgent: chunk.count > 0,
      pack: () => chunk.packed ?? this.#sender.pack(chunk, compresses()),
      arrived: (isOnly) => {
        this.#sender.acknowledge(chunk, isOnly);
        for (const waiter of this.#waiting) {
          if (waiter.sequence > this.#sender.applied) break;
          this.#waiting.delete(waiter);
          waiter.resolve();
        }
      },
    });
    this.#bundle.flush();
  }

  /** Resolves when everything queued so far has been applied. */
  #applied(): Promise<void> {
    const { sequence, applied } = this.#sender;
    this.signal.throwIfAborted();
    if (applied === sequence) return Promise.resolve();
    const waiter = { sequence, ...Promise.withResolvers<void>() };
    this.#waiting.add(waiter);
    return waiter.promise;
  }
}

function naming(error: MycnetError, pages: readonly number[]): MycnetError {
  if (pages.length === 0) return error;
  const message = `${error.message}; pages ${pageRanges(pages)} were not acknowledged`;
  return new MycnetError(error.code, message);
}
