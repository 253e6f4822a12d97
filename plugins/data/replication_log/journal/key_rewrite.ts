/** Keeps a former state key from being needed for ever by a journal that the program never opens. */
import { errorFields, type Host, withoutCallContext } from "../../../../core/mod.ts";
import { configuredKeys } from "../../../shared/storage/sealing.ts";
import type { SharedJournal } from "./shared_journal.ts";

/** The time that the program gets to open the journal itself, which saves a reading of it, in ms. */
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
