/** Keeps the writes that a shard refuses, because a step's outcome cannot be made again. */
import type { Host } from "../../../../core/mod.ts";
import type { CallResult, EngineShard, RowWrite, ShardRows } from "../../shards/engines/engine.ts";

const retryMs = 100;

/** A shard whose `write` never throws. It is bounded since no work starts while it has a backlog. */
export class WriteBacklog implements ShardRows {
  /** The shard's last error, while there is a backlog. */
  refusal: unknown;
  /** Settles when the backlog has been written, or the shard has moved. */
  written: Promise<void> | undefined;
  readonly #host: Pick<Host, "sleep">;
  readonly #shard: EngineShard;
  readonly #changes: (readonly [rows: RowWrite[], call: CallResult | undefined])[] = [];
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
    this.#changes.push([rows, call]);
    if (this.refusal === undefined && this.#tryAll()) return;
    for (const [key, value] of rows) this.#rows.set(key, value);
    (this.written ??= this.#retry()).catch(() => {});
  }

  async #retry(): Promise<void> {
    do await this.#host.sleep(retryMs, this.#shard.signal); while (!this.#tryAll());
    this.#rows.clear();
    this.refusal = this.written = undefined;
  }

  #tryAll(): boolean {
    try {
      for (; this.#changes.length > 0; this.#changes.shift()) {
        this.#shard.write(...this.#changes[0]);
      }
      return true;
    } catch (error) {
      this.refusal = error;
      return false;
    }
  }
}
