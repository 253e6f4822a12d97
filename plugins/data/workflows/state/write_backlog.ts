/**
 * Buffers the writes that a shard refuses, as when its disk is full, and retries them in order.
 *
 * A step that has run cannot be taken back, so the write of its outcome must not fail. Reads of
 * single rows see the buffered writes.
 */
import type { Host } from "../../../../core/mod.ts";
import type { CallResult, EngineShard, RowWrite, ShardRows } from "../../shards/engines/engine.ts";

const retryMs = 100;

/**
 * A shard whose `write` never throws. No work starts while it has a backlog, which bounds the
 * backlog.
 */
export class WriteBacklog implements ShardRows {
  /** The shard's last error, while there is a backlog. */
  refusal: unknown;
  /** Settles when the backlog has been written, or the shard has moved. */
  written: Promise<void> | undefined;
  readonly #host: Pick<Host, "sleep">;
  readonly #shard: EngineShard;
  /** The writes that the shard has not taken, oldest first. */
  readonly #changes: { readonly rows: RowWrite[]; readonly call: CallResult | undefined }[] = [];
  /** The latest value of each row in the backlog. */
  readonly #rows = new Map<string, Uint8Array | undefined>();

  constructor(host: Pick<Host, "sleep">, shard: EngineShard) {
    this.#host = host;
    this.#shard = shard;
  }

  get signal(): AbortSignal {
    return this.#shard.signal;
  }

  get(key: string): Uint8Array | undefined {
    return this.#rows.has(key) ? this.#rows.get(key) : this.#shard.get(key);
  }

  /** @throws the refusal while there is a backlog. */
  scan(...args: Parameters<ShardRows["scan"]>): ReturnType<ShardRows["scan"]> {
    if (this.refusal !== undefined) throw this.refusal;
    return this.#shard.scan(...args);
  }

  prefetch(key: string): Promise<unknown> | undefined {
    return this.#shard.prefetch?.(key);
  }

  prefetchRange(after: string, expected: number): Promise<unknown> | undefined {
    return this.#shard.prefetchRange?.(after, expected);
  }

  write(writes: Iterable<RowWrite>, call?: CallResult): void {
    const rows = [...writes];
    this.#changes.push({ rows, call });
    const isWritten = this.refusal === undefined && this.#tryWriteAll();
    if (isWritten) return;
    for (const { key, value } of rows) this.#rows.set(key, value);
    this.written ??= this.#retry();
    this.written.catch(() => {});
  }

  async #retry(): Promise<void> {
    let isWritten = false;
    while (!isWritten) {
      await this.#host.sleep(retryMs, this.#shard.signal);
      isWritten = this.#tryWriteAll();
    }
    this.#rows.clear();
    this.refusal = undefined;
    this.written = undefined;
  }

  #tryWriteAll(): boolean {
    try {
      while (this.#changes.length > 0) {
        const { rows, call } = this.#changes[0];
        this.#shard.write(rows, call);
        this.#changes.shift();
      }
      return true;
    } catch (error) {
      this.refusal = error;
      return false;
    }
  }
}
