/**
 * A running consumer's position in one shard of a change feed, and the page that it works through.
 *
 * A key's changes must reach the handler in order, but one key that keeps failing must not stop the
 * shard. So such a key is _set aside_, as in a dead letter queue: the cursor passes over its changes,
 * and a later retry delivers its current state instead. That state may include changes which the
 * cursor has not reached yet. Those are _superseded_, and are passed over too.
 */
import type { Host } from "../../../../core/mod.ts";
import type { ConsumerProgress, FeedCursor } from "./requests.ts";
import type { FeedItem } from "./feed_items.ts";
import { FeedLosses } from "./feed_losses.ts";
import { SetAsideKeys } from "./set_aside.ts";

/** One shard of a feed. */
export class FeedShard {
  readonly number: number;
  readonly setAside: SetAsideKeys;
  readonly losses: FeedLosses = new FeedLosses();
  /** Undefined until the shard has answered its claim. */
  cursor: FeedCursor | undefined;
  /** The number of sessions and changes that the handler has completed in this listing. */
  handled = 0;
  /** The id of the last redelivery that the handler has completed. */
  redelivered: string | undefined;
  /** The key that was being handled when a process of this consumer last died. */
  suspectKey: string | undefined;
  /** The id of the operator's last request to unpark that it has followed. */
  unparked: string | undefined;
  /** Set while its next change fails alone. The shard waits there, and the others go on. */
  blocked: { readonly sinceMs: number; failures: number } | undefined;
  /** The keys that the handler was given since the shard has last confirmed this node's epoch. */
  readonly unconfirmed: Set<string> = new Set();
  /** True while it has a key set aside that a crash must not lose. */
  mustStore = false;
  /** For keys that were taken back ahead of the cursor, the position of their delivered state. */
  readonly #deliveredTo = new Map<string, number>();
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

  /** True once its page is handled to the end, and not merely dropped. */
  get hasEndedPage(): boolean {
    return this.#items.length === 0 && this.cursor === this.#pageEnd;
  }

  /** Continues from stored progress. */
  resume({ cursor, handled, setAside = [], suspectKey }: ConsumerProgress): void {
    this.suspectKey = suspectKey;
    this.cursor = cursor;
    this.handled = handled;
    this.setAside.load(setAside);
  }

  /** Takes the next page, and passes over what needs no handler. */
  startPage(items: FeedItem[], end: FeedCursor): void {
    for (const [key, position] of this.#deliveredTo) {
      if (position <= this.cursor!.position) this.#deliveredTo.delete(key);
    }
    this.#items = items;
    this.#pageEnd = end;
    this.complete(0);
  }

  /** True if an item must be in a batch of its own, because it is likely to fail. */
  goesAlone(item: FeedItem): boolean {
    return this.blocked !== undefined || item.problem !== undefined ||
      this.losses.isolation !== undefined ||
      this.setAside.has(item.change.key) || this.#isSuperseded(item);
  }

  /** Delivers a key's changes again. @param aheadTo see `FeedItem.aheadTo`. */
  takeBack(key: string, aheadTo: number | undefined): void {
    this.setAside.delete(key);
    if (aheadTo !== undefined) this.#deliveredTo.set(key, aheadTo);
  }

  /** True if the handler has had a later state of an item's key. */
  #isSuperseded({ change: { key, position }, isCurrent }: FeedItem): boolean {
    return !isCurrent && position <= (this.#deliveredTo.get(key) ?? -1);
  }

  /** Moves past the first items, and past the next changes of keys that are set aside. */
  complete(count: number): void {
    let end = count;
    for (; end < this.#items.length; end++) {
      const item = this.#items[end];
      if (this.#isSuperseded(item)) continue;
      if (item.isCurrent || !this.setAside.has(item.change.key)) break;
      this.setAside.makeDue(item.change.key);
    }
    const completed = this.#items.splice(0, end);
    for (const { cursor, redelivery } of completed) {
      this.cursor = cursor;
      this.redelivered = redelivery ?? this.redelivered;
    }
    if (this.#items.length === 0) this.cursor = this.#pageEnd;
    const hasAdvanced = completed.some((it) => it.aheadTo === undefined);
    if (hasAdvanced || this.#items.length === 0) this.blocked = undefined;
  }

  /**
   * Holds back what follows a change that no handler has seen. After a crash, that change would
   * come behind later ones, and look like a repeat.
   */
  storeBeforeNextItem(): void {
    this.mustStore = true;
    this.dropPage();
  }

  /** Drops the rest of the page: a handler may have changed its states, or an operator erased them. */
  dropPage(): void {
    this.#items = [];
  }
}
