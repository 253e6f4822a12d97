/**
 * A running consumer's position in one shard of a change feed, and the page that it works through.
 *
 * A key's changes must reach the handler in order, but one key that keeps failing must not stop the
 * shard. So such a key is set aside, as in a dead letter queue: the cursor passes over its changes,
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
  /**
   * The key of the next change, which is blamed if the process dies. It is stored with the losses.
   */
  suspectKey: string | undefined;
  /** The id of the last `FeedPage.toUnpark`, an operator's retry, that the consumer has applied. */
  unparked: string | undefined;
  /** Set while its next change fails alone. The shard waits there, and the others go on. */
  blocked: { readonly sinceMs: number; failures: number } | undefined;
  /** The keys handled since the last poll. They are redelivered if this node has been replaced. */
  readonly unconfirmed: Set<string> = new Set();
  /** True if the progress must be stored before the next read, because a key was set aside. */
  mustStore = false;
  /** For each reinstated key, the position up to which its changes are superseded. */
  readonly #supersededTo = new Map<string, number>();
  #items: FeedItem[] = [];
  /**
   * The cursor after the current page. `cursor` becomes this very object when the page is complete.
   */
  #pageEnd: FeedCursor | undefined;

  constructor(host: Host, number: number) {
    this.number = number;
    this.setAside = new SetAsideKeys(host);
  }

  /** The items of the current page that are not complete yet. */
  get items(): readonly FeedItem[] {
    return this.#items;
  }

  /** True if the whole page is complete. False if its rest was dropped. */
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

  /** Starts a page, and skips the first items that need no handler. */
  startPage(items: FeedItem[], end: FeedCursor): void {
    for (const [key, position] of this.#supersededTo) {
      if (position <= this.cursor!.position) this.#supersededTo.delete(key);
    }
    this.#items = items;
    this.#pageEnd = end;
    this.complete(0);
  }

  /** True if an item must be in a batch of its own, because it is likely to fail. */
  needsOwnBatch(item: FeedItem): boolean {
    return this.blocked !== undefined || item.problem !== undefined ||
      this.losses.isolation !== undefined ||
      this.setAside.has(item.change.key) || this.#isSuperseded(item);
  }

  /** Resumes delivering a key's changes after its retry has succeeded. See `FeedItem.aheadTo`. */
  reinstate(key: string, aheadTo: number | undefined): void {
    this.setAside.delete(key);
    if (aheadTo !== undefined) this.#supersededTo.set(key, aheadTo);
  }

  /**
   * True if the handler has had a later state of an item's key. An item that `isCurrent` is a retry
   * or a redelivery, with the key's present state, and is never passed over.
   */
  #isSuperseded({ change: { key, position }, isCurrent }: FeedItem): boolean {
    return !isCurrent && position <= (this.#supersededTo.get(key) ?? -1);
  }

  /**
   * Moves the cursor past the first `count` items, and past the following ones that need no
   * handler.
   */
  complete(count: number): void {
    let end = count;
    for (; end < this.#items.length; end++) {
      const item = this.#items[end];
      if (this.#isSuperseded(item)) continue;
      const isSetAside = !item.isCurrent && this.setAside.has(item.change.key);
      if (!isSetAside) break;
      // The key has changed, so its retry may succeed now.
      this.setAside.makeDue(item.change.key);
    }
    const completed = this.#items.splice(0, end);
    for (const { cursor, redelivery } of completed) {
      this.cursor = cursor;
      this.redelivered = redelivery ?? this.redelivered;
    }
    if (this.#items.length === 0) this.cursor = this.#pageEnd;
    // A retry that has only overtaken the blocking change does not unblock the shard.
    const hasAdvanced = completed.some((it) => it.aheadTo === undefined);
    if (hasAdvanced || this.#items.length === 0) this.blocked = undefined;
  }

  /**
   * Stores the progress before anything else is delivered. This follows a change that was set aside
   * without the handler: after a crash, it would arrive behind later changes, and look like a
   * repeat.
   */
  storeBeforeNextItem(): void {
    this.mustStore = true;
    this.dropPage();
  }

  /**
   * Drops the rest of the page, so that it is read again. A failed handler may have modified its
   * decoded states, or an operator may erase them before the retry.
   */
  dropPage(): void {
    this.#items = [];
  }
}
