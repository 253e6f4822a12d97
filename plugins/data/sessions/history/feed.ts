/** Reads all shards for one listing of a consumer, and hands their changes over one batch at a time. */
import { viewRecord } from "@mycnet/protocols/sessions";
import { textOf } from "@mycnet/protocols/text";
import type {
  Consumer,
  FollowContext,
  SessionChange,
} from "../../../../core/contracts/session_history.ts";
import type { SessionDefinition } from "../../../../core/contracts/sessions.ts";
import type { Host } from "../../../../core/kernel/host.ts";
import { backOff } from "../../../../core/kit/time.ts";
import { Condition } from "../../../../core/kit/timeout.ts";
import type { TypeShards } from "../../../shared/backup/shard_requests.ts";
import type {
  ConsumerClaim,
  ConsumerProgress,
  FeedCursor,
  FeedPage,
} from "../../../shared/shards/history_requests.ts";
import type { IndexHosts } from "../indexes/requests.ts";
import { viewChange } from "./rows.ts";
import { decodeStates } from "./states.ts";

/** The pauses of a consumer that fails. */
export const retries = { initial: 100, cap: 15_000, least: 0.5 };
/** The size of the pages of all shards together, in bytes. */
const roundBytes = 4 * 1024 * 1024;
/** A batch ends with the page that takes it to this many changes. */
const batchChanges = 1000;
const maxFailureLength = 500;

/** The dependencies of {@linkcode Feed}. */
export interface FeedDependencies {
  readonly host: Host;
  readonly definition: SessionDefinition;
  readonly consumer: Consumer;
  readonly claim: ConsumerClaim;
  readonly shards: TypeShards & IndexHosts;
  /** Ends the feed and its requests. */
  readonly signal: AbortSignal;
  readonly isFromStart: boolean;
  /** Aborts the signal, and has a new listing start. */
  restart(): void;
  onFailure(error: unknown): void;
}

/** A page whose shard waits until it is handled. */
interface PendingPage {
  readonly shard: number;
  readonly cursor: FeedCursor;
  readonly changes: readonly SessionChange<unknown>[];
}

/** One listing of a consumer on one node. A shard that is down delays no other. */
export class Feed {
  readonly #dependencies: FeedDependencies;
  readonly #context: FollowContext;
  readonly #cursors: FeedCursor[];
  readonly #pending: PendingPage[] = [];
  readonly #arrivals = new Condition();
  readonly #advances = new Condition();
  /** The last error of each step that is being retried. */
  readonly #failures = new Map<object, string>();
  #isListed: boolean;

  /** @param progress of each shard, all in the same listing. */
  constructor(dependencies: FeedDependencies, progress: readonly ConsumerProgress[]) {
    const { claim: { epoch }, signal, isFromStart, restart } = dependencies;
    this.#dependencies = dependencies;
    this.#context = { listing: progress[0].listing, isFromStart, epoch, signal, restart };
    this.#cursors = progress.map((it) => it.cursor);
    this.#isListed = progress.some((it) => it.isListed);
  }

  /** Why it is held up at the moment. */
  get failure(): string | undefined {
    return this.#failures.values().next().value;
  }

  /** Runs until the signal has aborted and the handler has returned. It never rejects. */
  async run(): Promise<void> {
    const readers = this.#dependencies.shards.all.map((it) => this.#read(it));
    await Promise.allSettled([this.#deliver(), ...readers]);
  }

  /** Returns what a shard should store. The first also holds the failure, for operators. */
  progressOf(shard: number): ConsumerClaim & ConsumerProgress {
    return {
      ...this.#dependencies.claim,
      listing: this.#context.listing,
      cursor: this.#cursors[shard],
      isListed: this.#isListed,
      failure: shard === 0 ? this.failure : undefined,
    };
  }

  async #read(shard: number): Promise<void> {
    const { shards, signal, restart } = this.#dependencies;
    const maxBytes = Math.ceil(roundBytes / Math.max(8, shards.all.length));
    for (;;) {
      const page = await this.#retry(async () => {
        const page = await shards.ask(shard, "readChanges", {
          ...this.progressOf(shard),
          maxBytes,
        });
        return page && await this.#decode(shard, page);
      });
      if (page === null) return restart();
      const isIdle = page.changes.length === 0 && this.#cursors[shard].listedKey === undefined;
      if (isIdle) {
        this.#cursors[shard] = page.cursor;
        continue;
      }
      this.#pending.push(page);
      this.#arrivals.changed();
      await this.#advances.until(() => this.#cursors[shard] === page.cursor, signal);
    }
  }

  async #decode(shard: number, page: FeedPage): Promise<PendingPage> {
    const { host, shards, definition } = this.#dependencies;
    const { cursor } = page;
    const listed = page.records.map(([key, value]) => {
      const after = viewRecord(value);
      const time = after.changedAt ?? host.wallTime();
      return { key, after, time, position: cursor.position, cause: undefined };
    });
    const all = [...page.changes.map(viewChange), ...listed];
    const stored = all.map(({ key, after }) => ({ key, stored: after }));
    const states = await decodeStates(shards, definition, stored);
    const changes = all.map(({ key, time, cause, position }, at) => ({
      key,
      state: states[at],
      time: new Date(time),
      cause,
      shard,
      position,
    }));
    return { shard, cursor, changes };
  }

  async #deliver(): Promise<void> {
    const { consumer: { handler, onListed }, signal } = this.#dependencies;
    for (;;) {
      if (!this.#isListed && this.#cursors.every((it) => it.listedKey === undefined)) {
        await this.#retry(() => onListed?.(this.#context));
        this.#isListed = true;
        this.#report();
      }
      await this.#arrivals.until(() => this.#pending.length > 0, signal);
      const pages = this.#takeBatch();
      if (pages.some((it) => it.changes.length > 0)) {
        await this.#retry(() => handler(pages.flatMap((it) => it.changes), this.#context));
      }
      for (const { shard, cursor } of pages) this.#cursors[shard] = cursor;
      this.#advances.changed();
    }
  }

  #takeBatch(): PendingPage[] {
    let pages = 0;
    for (let changes = 0; pages < this.#pending.length && changes < batchChanges; pages++) {
      changes += this.#pending[pages].changes.length;
    }
    return this.#pending.splice(0, pages);
  }

  /** Repeats a step until it succeeds. Rejects only when the feed has ended. */
  async #retry<T>(step: () => T | Promise<T>): Promise<T> {
    const { host, signal, onFailure } = this.#dependencies;
    for (let failures = 0;; failures++) {
      signal.throwIfAborted();
      try {
        const result = await step();
        if (this.#failures.delete(step)) this.#report();
        return result;
      } catch (error) {
        signal.throwIfAborted();
        this.#failures.set(step, textOf(error).slice(0, maxFailureLength).toWellFormed());
        onFailure(error);
        this.#report();
        await backOff(host, retries, failures, signal);
      }
    }
  }

  /** Tells the first shard the state at once. If that fails, its next read does. */
  #report(): void {
    const { shards, restart } = this.#dependencies;
    shards.ask(0, "acknowledge", this.progressOf(0)).then((isKnown) => {
      if (!isKnown) restart();
    }, () => {});
  }
}
