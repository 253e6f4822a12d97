/**
 * Keeps a gateway's subscription from getting the events of a session that `authorize` has not seen.
 *
 * A rule may allow everyone to follow a free key, which another user then takes. So such a
 * subscription is interrupted in place of its first event, and its caller subscribes again, which
 * asks the rule. Deleting a session ends its subscriptions anyway.
 */
import {
  CancellableIterator,
  isMarker,
  notOwner,
  type SessionCall,
  type SubscriptionMarker,
} from "../../../../core/mod.ts";

/** Returns the items of a subscription, for as long as its permit holds. */
export function permittedEvents(
  events: AsyncIterable<unknown>,
  permit: NonNullable<SessionCall["permit"]>,
  readState: () => Promise<Uint8Array | undefined>,
): AsyncIterable<unknown> {
  const items = events[Symbol.asyncIterator]();
  let isFree = false;

  async function start(marker: SubscriptionMarker): Promise<SubscriptionMarker> {
    const state = await readState();
    isFree = state === undefined;
    if (!permit.covers(state)) {
      await permit.renew(state);
      // The next attempt reports a refusal or a failure as any request does.
      if (permit.refusal !== undefined) throw notOwner("the session has changed", false);
      isFree ||= await readState() === undefined;
    }
    // A gateway must not serve it from a feed that is not interrupted.
    return isFree && marker.feed ? { ...marker, feed: `${marker.feed}/free` } : marker;
  }

  return new CancellableIterator<unknown>({
    async next() {
      const item = await items.next();
      if (item.done) return item;
      if (isMarker(item.value)) return { value: await start(item.value) };
      if (isFree) throw notOwner("the session has been created", true);
      return item;
    },
    close: async () => void await items.return?.(),
  });
}
