/** What a running consumer knows of one shard: its progress, and the page that waits. */
import type { Host } from "../../../../core/mod.ts";
import type { ConsumerProgress, FeedCursor } from "../../../shared/shards/history_requests.ts";
import type { FeedItem } from "./feed_items.ts";
import { SetAsideKeys } from "./set_aside.ts";

/** One shard of a feed. */
export class FeedShard {
  readonly number: number;
  readonly setAside: SetAsideKeys;
  /** Undefined until the shard has answered its claim. */
  cursor: FeedCursor | undefined;
  /** See `ConsumerProgress.handled`. */
  handled = 0;
  /** See `ConsumerProgress.redelivered`. */
  redelivered: string | undefined;
  /** Set while its next change fails alone. The shard waits there, and the others go on. */
  blocked: { readonly sinceMs: number; failures: number } | undefined;
  /** The keys that the handler was given since the shard has last confirmed this node's epoch. */
  readonly unconfirmed: Set<string> = new Set();
  #items: FeedItem[] = [];
  #pageEnd: FeedCursor | undefined;

  constructor(host: Host, number: number) {
    this.number = number;
    this.setAside = new SetAsideKeys(host);
  }

  /** What is left of its page. */
  get items(): readonly FeedItem[] {
    return this.#items;
  }

  /** Continues from stored progress. */
  resume({ cursor, handled, setAside = [] }: ConsumerProgress): void {
    this.cursor = cursor;
    this.handled = handled;
    this.setAside.load(setAside);
  }

  /** Takes the next page, and passes over what needs no handler. */
  startPage(items: FeedItem[], end: FeedCursor): void {
    this.#items = items;
    this.#pageEnd = end;
    this.complete(0);
  }

  /** True if an item must be in a batch of its own, because it is likely to fail. */
  goesAlone({ change, problem }: FeedItem): boolean {
    return this.blocked !== undefined || problem !== undefined || this.setAside.has(change.key);
  }

  /** Moves past the first items, and past the next changes of keys that are set aside. */
  complete(count: number): void {
    let end = count;
    for (; end < this.#items.length; end++) {
      const { change: { key }, isCurrent } = this.#items[end];
      if (isCurrent || !this.setAside.has(key)) break;
      this.setAside.makeDue(key);
    }
    for (const { cursor, redelivery } of this.#items.splice(0, end)) {
      this.cursor = cursor;
      this.redelivered = redelivery ?? this.redelivered;
    }
    if (this.#items.length === 0) this.cursor = this.#pageEnd;
    if (end > 0 || this.#items.length === 0) this.blocked = undefined;
  }

  /** Drops the rest of the page: a handler may have changed its states, or an operator erased them. */
  dropPage(): void {
    this.#items = [];
  }
}
