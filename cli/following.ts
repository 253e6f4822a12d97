/**
 * Follows a node's event stream across reconnects.
 *
 * Once the stream has started, only Ctrl-C or a rejected token ends it. The node is looked up again
 * every second, because it may return with another port or token. A restarted node cannot resume an
 * earlier stream, so its whole history is requested, and duplicates are filtered out here.
 */
import { codeOf, MycnetError } from "../core/mod.ts";
import { AdminClient, type adminOptions } from "./admin_client.ts";
import type { CommandContext } from "./command.ts";
import { printable } from "./output.ts";

const pauseMs = 1000;

/** Callbacks for connection outages. */
export interface OutageListener {
  /**
   * Called once for each outage, with a line to show. The items will restart from the beginning.
   */
  lost(notice: string): void;
  /** Called before the first item after an outage. */
  back?(): void;
}

/**
 * Yields the items of the stream that `open` requests, until the command's signal aborts.
 * @throws any error of the first request; later only `unauthenticated`.
 */
export async function* following<T>(
  context: CommandContext<typeof adminOptions>,
  open: (client: AdminClient) => Promise<AsyncIterable<T>>,
  outages: OutageListener,
): AsyncGenerator<T> {
  const { runtime: { host }, signal } = context;
  let client = await AdminClient.open(context);
  let hasBegun = false;
  let isLost = false;
  while (!signal.aborted) {
    let items: AsyncIterable<T> | undefined;
    try {
      if (hasBegun) {
        await host.sleep(pauseMs, signal);
        client = await AdminClient.open(context).catch(() => client);
      }
      items = await open(client);
      hasBegun = true;
      for await (const item of items) {
        if (isLost) outages.back?.();
        isLost = false;
        yield item;
      }
    } catch (error) {
      if (signal.aborted) return;
      const isRefused = items === undefined && codeOf(error) === "unauthenticated";
      if (!hasBegun || isRefused || !(error instanceof MycnetError)) throw error;
      if (!isLost) outages.lost(printable(`${error.message}; retrying until Ctrl-C`));
      isLost = true;
    }
  }
}

/**
 * Deduplicates replayed history by tracking the latest entry of each node, on that node's clock.
 */
export class Bookmarks {
  /**
   * The latest time, the number of entries with that time, and how many of those are still to be
   * replayed.
   */
  readonly #marks = new Map<string, { at: number; count: number; due: number }>();

  /** Prepares for a replay of the known entries. */
  rewind(): void {
    for (const mark of this.#marks.values()) mark.due = mark.count;
  }

  /**
   * Records a node's next entry. After the mark every entry is new, even if the clock is set back.
   */
  isNew(node: string, at: number): boolean {
    const mark = this.#marks.get(node);
    if (mark === undefined || at > mark.at) this.#marks.set(node, { at, count: 1, due: 0 });
    else if (mark.due > 0) {
      if (at === mark.at) mark.due--;
      return false;
    } else if (at === mark.at) mark.count++;
    return true;
  }
}
