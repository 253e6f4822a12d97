/** A standalone node accepts no stored work that its own process cannot run, since nobody else would. */
import { CallError } from "../../../core/mod.ts";

/**
 * Returns the error for such work.
 * @param missing what the process lacks, such as `no worker for the queue "mails"`.
 * @param method the call that would provide it.
 */
export function standaloneRefusal(missing: string, method: string): CallError {
  const message = `this node runs standalone and has ${missing}, so the work would be lost`;
  return new CallError("unavailable", message, {
    remedy: "It found no configuration and no keys. To use a cluster, start the program in the " +
      `project's folder, or call connect(). To run the work in this process, call ${method} first.`,
  });
}
