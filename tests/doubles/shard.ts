/** One shard with a real copy and real terms, over a log that the test can stall or break. */
import { Deadlines, MycnetError, type ShardPrimary } from "../../core/mod.ts";
import { ShardCopy } from "../../plugins/data/shards/store/copy/shard_copy.ts";
import { openInMemory } from "../../plugins/data/shards/store/database/database.ts";
import { RowBudget } from "../../plugins/data/shards/store/memory/row_budget.ts";
import { DecryptedRows } from "../../plugins/data/shards/store/stored/decrypted_rows.ts";
import type { ShardType } from "../../plugins/data/shards/term/shard_type.ts";
import { Term } from "../../plugins/data/shards/term/term.ts";
import type { ShardLayout } from "../../plugins/shared/shards/layout.ts";
import { fakeHost } from "./kernel.ts";

const budgetBytes = 64 * 1024 * 1024;

/** The options of {@linkcode FakeShard.open}. */
export interface FakeShardOptions {
  /** The shard's number. Default 0. */
  readonly number?: number;
  readonly layout?: ShardLayout;
  readonly durability?: "disk" | "memory";
}

/** A shard of the type "things". Use with `await using`. */
export class FakeShard implements AsyncDisposable {
  readonly host = fakeHost();
  readonly type: ShardType;
  readonly copy: ShardCopy;
  term!: Term;
  /** The number of entries that the log has taken. */
  appended = 0;
  /** True while the log refuses entries. */
  isRefusing = false;
  readonly #options: FakeShardOptions;
  readonly #database: AsyncDisposable;
  #epoch = 0;
  #ended = new AbortController();
  #stall: PromiseWithResolvers<void> | undefined;

  private constructor(database: AsyncDisposable, copy: ShardCopy, options: FakeShardOptions) {
    this.#database = database;
    this.#options = options;
    this.copy = copy;
    const definition = { name: "things", session: { durability: options.durability ?? "disk" } };
    this.type = { name: "things", host: this.host, definition } as unknown as ShardType;
    this.failOver();
  }

  /** Returns an empty shard in its first term. */
  static async open(options: FakeShardOptions = {}): Promise<FakeShard> {
    const database = openInMemory();
    const stored = new DecryptedRows(database, "things", 0);
    const budget = new RowBudget(budgetBytes, budgetBytes);
    const copy = new ShardCopy(stored, await stored.open(), fakeHost(), budget);
    return new FakeShard(database, copy, options);
  }

  /** Ends the term, and starts the next one on the committed rows. */
  failOver(lineage = 0): void {
    this.#ended.abort();
    this.#stall?.reject(new MycnetError("lease_lost", "the term has ended"));
    this.#stall = undefined;
    this.#ended = new AbortController();
    const primary: Partial<ShardPrimary> = {
      shard: this.#options.number ?? 0,
      epoch: ++this.#epoch,
      lineage,
      recovery: 0,
      signal: this.#ended.signal,
      append: (entry) => this.#append(entry),
      reserve: () => false,
      committed: () => this.#committed(),
      confirmed: () => this.#committed(),
      diskShortage: () => undefined,
      requestNewerHost: () => false,
    };
    const deadlines = new Deadlines(this.host);
    const { layout } = this.#options;
    this.term = new Term(this.type, primary as ShardPrimary, this.copy, deadlines, layout);
  }

  /** Commits no entry and confirms no answer, until `resume` is called. */
  stall(): void {
    this.#stall = Promise.withResolvers();
    this.#stall.promise.catch(() => {});
  }

  resume(): void {
    this.#stall?.resolve();
    this.#stall = undefined;
  }

  [Symbol.asyncDispose](): PromiseLike<void> {
    return this.#database[Symbol.asyncDispose]();
  }

  #committed(): Promise<void> {
    return this.#stall?.promise ?? Promise.resolve();
  }

  #append(entry: Uint8Array): number {
    if (this.isRefusing) throw new MycnetError("unavailable", "the log refuses entries");
    const { term } = this;
    const sequence = ++this.appended;
    this.#committed().then(() => term.apply(entry, sequence), () => {});
    return sequence;
  }
}
