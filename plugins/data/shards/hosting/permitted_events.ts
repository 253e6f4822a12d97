/**
 * Keeps a subscription through a gateway from seeing events that `authorize` has not approved.
 *
 * `authorize` decides by the session's state, and a _permit_ records its decision. A rule may let
 * anyone follow a _free_ key, which has no session yet. Another user may then create that session.
 * So a subscription to a free key fails instead of delivering its first event. Its caller
 * subscribes again, which runs the rule on the new state. Deleting a session ends its subscriptions
 * anyway.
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

  /**
   * Checks the permit against the state at the subscription's start, which its marker announces.
   */
  async function start(marker: SubscriptionMarker): Promise<SubscriptionMarker> {
    const state = await readState();
    isFree = state === undefined;
    if (!permit.covers(state)) {
      await permit.renew(state); // Runs `authorize` on this state, and may set `refusal`.
      // The caller's retry then gets the refusal in the usual way.
      if (permit.refusal !== undefined) throw notOwner("the session has changed", false);
      // The session may have been deleted while `authorize` ran.
      isFree ||= await readState() === undefined;
    }
    // A gateway shares one stream among the subscribers with the same `feed`. One that fails at its
    // first event must not be shared with those that go on, so it gets another name.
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
