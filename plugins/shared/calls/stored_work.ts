/**
 * Tracks the stored work that the current code does: a job, a step, a timer or a cron run.
 *
 * After a restore such work runs again, and starts its workflows again. Those runs must get the
 * idempotency keys that they had, so their seed comes from that work.
 */
import { type ContextVariable, contextVariable } from "../../../core/mod.ts";
import { shortDigest } from "./gateway_client.ts";

/** Returns what names a piece of work for good. An id alone may be free again later. */
type Identify = () => readonly unknown[] | undefined;

/** An async context may outlive its work, so the box is emptied. */
const current: ContextVariable<{ identify: Identify | undefined }> = contextVariable();

/** Runs the handler of stored work. */
export async function asStoredWork<T>(identify: Identify, handler: () => T): Promise<Awaited<T>> {
  const box: { identify: Identify | undefined } = { identify };
  try {
    return await current.run(box, handler);
  } finally {
    box.identify = undefined;
  }
}

/** Returns an id of the current stored work, which is the same after a restore. */
export function storedWorkId(): string | undefined {
  const parts = current.getStore()?.identify?.();
  return parts && shortDigest(...parts);
}
