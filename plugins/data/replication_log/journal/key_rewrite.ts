/**
 * Re-encrypts the journal after a rotation of the state key. Opening the journal does that, but a
 * program may never open it, and the former key could then never be removed.
 */
import { errorFields, type Host, withoutCallContext } from "../../../../core/mod.ts";
import { configuredKeys } from "../../../shared/storage/sealing.ts";
import type { SharedJournal } from "./shared_journal.ts";

/** The program gets this long to open the journal itself, which saves reading it twice, in ms. */
const delayMs = 1000;

/** Rewrites the journal soon, if the node has state keys. */
export function rewriteUnusedJournal(host: Host, journal: SharedJournal): Disposable | undefined {
  if (configuredKeys().keys.length === 0) return undefined;
  const rewrite = (): Promise<void> =>
    journal.rewrite().catch((error) => {
      host.log.warn("Could not rewrite the shard journal for the state key.", errorFields(error));
    });
  return withoutCallContext(() => host.after(delayMs, rewrite));
}
