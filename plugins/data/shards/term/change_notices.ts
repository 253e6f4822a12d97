/**
 * The host's side of a watch (core/kit/watch.ts). It sends _notices_, which carry no data and only
 * tell a watcher to read again. Changes in quick succession are coalesced into one notice.
 */
import { CancellableIterator, Condition, type Host } from "../../../../core/mod.ts";

/** The shortest time between two notices to one watcher, in ms. It reads once for each. */
const minPauseMs = 50;

/** The stream has the form of a subscription, which starts with a marker. */
const marker = { sequence: 0, marker: true };
const notice = { sequence: 0, value: null };

interface Watcher {
  isStale: boolean;
  readonly changed: Condition;
}

/** The watchers of one term or queue. The services layer bounds their number. */
export class ChangeNotices {
  readonly #host: Host;
  readonly #watchers = new Map<string, Set<Watcher>>();
  #end: { readonly error: unknown } | undefined;

  constructor(host: Host) {
    this.#host = host;
  }

  get isEmpty(): boolean {
    return this.#watchers.size === 0;
  }

  /** Returns the items of a subscription: its marker, a notice at once, and one after each change. */
  open(id: string): AsyncIterable<unknown> {
    const closed = new AbortController();
    const items = this.#notices(id, closed.signal);
    return new CancellableIterator({
      next: () => items.next(),
      async close() {
        closed.abort();
        await items.return(undefined);
      },
    });
  }

  notify(id: string): void {
    if (this.#watchers.size > 0) this.#watchers.get(id)?.forEach(markStale);
  }

  notifyAll(): void {
    for (const watchers of this.#watchers.values()) watchers.forEach(markStale);
  }

  /** Fails all subscriptions. */
  close(error: unknown): void {
    this.#end = { error };
    this.notifyAll();
  }

  async *#notices(id: string, closed: AbortSignal): AsyncGenerator<unknown, undefined> {
    const watcher: Watcher = { isStale: true, changed: new Condition() };
    const watchers = this.#watchers.getOrInsert(id, new Set()).add(watcher);
    try {
      yield marker;
      while (true) {
        if (this.#end !== undefined) throw this.#end.error;
        watcher.isStale = false;
        yield notice;
        await this.#host.sleep(minPauseMs, closed);
        await watcher.changed.until(() => watcher.isStale, closed);
      }
    } catch (error) {
      if (!closed.aborted) throw error;
    } finally {
      watchers.delete(watcher);
      if (watchers.size === 0) this.#watchers.delete(id);
    }
  }
}

function markStale(watcher: Watcher): void {
  watcher.isStale = true;
  watcher.changed.changed();
}
