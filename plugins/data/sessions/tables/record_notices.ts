/** Tells the watchers of a table's records of each committed change. */
import { recordRow } from "@mycnet/protocols/sessions";
import type { PrimaryBase } from "../../shards/primary/primary.ts";
import { ChangeNotices } from "../../shards/term/change_notices.ts";

/** Returns the function that watches a key. Commits are observed only from its first call on. */
export function recordNotices(
  { type, term }: PrimaryBase,
): (key: string) => AsyncIterable<unknown> {
  let notices: ChangeNotices | undefined;
  const start = (): ChangeNotices => {
    const started = new ChangeNotices(type.host);
    term.add({
      committed(rows) {
        for (const row of rows) started.notify(row.key);
      },
      // A restore replaces rows without calling `committed`.
      resume: () => started.notifyAll(),
    });
    const close = (): void => started.close(term.notOwner(true));
    term.primary.signal.addEventListener("abort", close, { once: true });
    return started;
  };
  return (key) => {
    notices ??= start();
    return notices.open(recordRow(key));
  };
}
