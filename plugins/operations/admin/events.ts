/**
 * The route GET /api/v1/network/events, which streams the node's events as server-sent events. Each
 * `item` is one NodeEvent. A slow client misses the oldest events and receives a `lagged` event
 * instead.
 */
import { type Host, MycnetError, type NodeState } from "../../../core/mod.ts";
import { NodeEvents } from "../../../core/node/events.ts";
import type { Access } from "./access.ts";
import { eventHeaders, eventStream } from "../../shared/http/event_stream.ts";
import { problemOf } from "../../shared/http/problem.ts";
import { typedRoute } from "../../shared/http/router.ts";

/** The maximum number of concurrent event streams. */
export const maxListeners = 64;

/** The dependencies of the route. */
export interface EventsRouteDependencies {
  readonly host: Host;
  readonly access: Pick<Access, "check">;
  /** Returns a node's membership state. */
  readonly stateOf: (id: string) => NodeState | undefined;
  /** Aborts when the endpoint stops. */
  readonly signal: AbortSignal;
}

/** Creates the route. */
export function eventsRoute(
  { host, access, stateOf, signal }: EventsRouteDependencies,
) {
  let listeners = 0;
  return typedRoute("GET", "/api/v1/network/events", {
    summary: "Streams this node's new events, as server-sent events.",
    scope: "operate",
    handler: ({ request }) => {
      if (request.method === "HEAD") return new Response(); // Nobody would cancel its stream.
      if (listeners >= maxListeners) {
        throw new MycnetError(
          "overloaded",
          `the limit of ${maxListeners} event streams has been reached`,
        );
      }
      listeners++;
      const shown = { method: "GET", headers: new Headers(request.headers) };
      const events = new NodeEvents(host, stateOf);
      const ended = AbortSignal.any([request.signal, signal]);
      const items = events.subscribe({ signal: ended });
      const stream = eventStream(host, {
        next: async () => {
          const { done, value } = await items.next();
          access.check(shown);
          return done ? { done: true } : { done: false, value };
        },
        problem: problemOf,
        finished: () => {
          listeners--;
          events[Symbol.dispose]();
        },
      });
      return new Response(stream, { headers: eventHeaders });
    },
  });
}
