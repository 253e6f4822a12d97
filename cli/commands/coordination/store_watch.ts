/** `mycnet store watch`: prints a store's values and then each change, across reconnects. */
import type { WatchItem } from "../../../plugins/data/stores/routes/messages.ts";
import type { AdminClient, adminOptions } from "../../admin_client.ts";
import type { CommandContext } from "../../command.ts";
import { following } from "../../following.ts";
import { printable, printableJson } from "../../output.ts";

type Change = Extract<WatchItem, { key: string }>;

/** Turns the snapshots of a watch into the changes since the last one. It holds each key's revision. */
export class ChangeFilter {
  readonly #revisions = new Map<string, number>();
  /** Known keys that have not appeared in the current snapshot yet. */
  #unseen = new Set<string>();

  /** Makes the next snapshot report every value again. */
  forgetRevisions(): void {
    for (const key of this.#revisions.keys()) this.#revisions.set(key, NaN);
  }

  /** The changes that an item stands for. */
  *take(item: WatchItem): Generator<Change> {
    switch (item.type) {
      case "snapshot":
        this.#unseen = new Set(this.#revisions.keys());
        break;
      case "synced":
        for (const key of this.#unseen) yield* this.take({ ...item, type: "delete", key });
        break;
      case "delete":
        if (this.#revisions.delete(item.key)) yield item;
        break;
      case "set":
        this.#unseen.delete(item.key);
        if (this.#revisions.get(item.key) === item.revision) break;
        this.#revisions.set(item.key, item.revision);
        yield item;
    }
  }
}

function lineOf(change: Change): string {
  const start = `${change.revision} ${change.type} ${printableJson(change.key)}`;
  if (change.type === "delete") return start;
  return `${start} ${change.error ? `(${printable(change.error)})` : printableJson(change.value)}`;
}

/**
 * Prints the watch at `path` until Ctrl-C.
 * @param isLatent revisions are local to the node's process, so a reconnect invalidates them.
 */
export async function watchStore(
  context: CommandContext<typeof adminOptions>,
  open: (client: AdminClient) => Promise<AsyncIterable<WatchItem>>,
  isLatent: boolean,
): Promise<void> {
  const { io, out } = context;
  const filter = new ChangeFilter();
  const lost = (notice: string) => {
    if (isLatent) filter.forgetRevisions();
    out.note(notice);
  };
  for await (const item of following(context, open, { lost })) {
    for (const change of filter.take(item)) {
      out.line(out.json ? printableJson(change) : lineOf(change));
    }
    if (io.stdout.broken) return; // The reader has gone, as with `| head`.
  }
}
