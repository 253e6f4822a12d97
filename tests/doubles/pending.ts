/** Tells whether a promise waits for something, without a wait in real time. */
import { createHost } from "../../core/kernel/real_host.ts";

const host = createHost();

/** Lets all work run that waits for nothing, and returns true if the promise has not settled. */
export async function isPending(promise: unknown): Promise<boolean> {
  let hasSettled = false;
  const settle = () => hasSettled = true;
  Promise.resolve(promise).then(settle, settle);
  await host.barrier();
  return !hasSettled;
}
