/** Requests that arrive after a silence, and wait in case their cancellation follows. */
import type { IncomingHandlers } from "../../../../core/mod.ts";

/**
 * Starts a request once its link has caught up, and forwards the events of its exchange.
 * @param start Its argument is true if the exchange was closed in the meantime.
 */
export function holdRequest(
  caughtUp: Promise<void>,
  start: (isClosed: boolean) => IncomingHandlers | undefined,
): IncomingHandlers {
  let started: IncomingHandlers | undefined;
  let isClosed = false;
  void caughtUp.then(() => started = start(isClosed));
  return {
    item: (body) => started?.item(body),
    end: () => started?.end(),
    writable: () => started?.writable(),
    closed: (reason) => {
      isClosed = true;
      started?.closed(reason);
    },
  };
}
