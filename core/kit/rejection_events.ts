/** Waits for the runtime's events about rejected promises. */
import type { Host } from "../kernel/host.ts";

/**
 * Resolves when `unhandledrejection` and `rejectionhandled` have fired for all that has happened.
 *
 * One barrier is not enough. Deno fires `rejectionhandled` once in a turn of the event loop, before
 * it polls its sockets, so a barrier that follows a socket read resolves ahead of the event.
 */
export async function rejectionEventsFired(host: Pick<Host, "barrier">): Promise<void> {
  await host.barrier();
  await host.barrier();
}
