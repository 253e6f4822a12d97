/**
 * What happens to the node, as server-sent events: GET /api/v1/network/events.
 * Each `item` is one NodeEvent; a client that reads too slowly misses the oldest
 * and is told so by one of type `lagged`.
 */
import type { NodeState } from "../../core/contracts/peers.ts";
import { MycnetError } from "../../core/kernel/errors.ts";
import type { Host } from "../../core/kernel/host.ts";
import { NodeEvents } from "../../core/node/events.ts";
import type { Access } from "./access.ts";
import { eventHeaders, eventStream } from "../shared/http/event_stream.ts";
import { problemOf } from "../shared/http/problem.ts";
import { type AdminRoute, route } from "../shared/http/router.ts";

/** Clients that listen at a time. */
export const maxListeners = 64;

/** What the route needs. */
export interface EventsRouteParts {
  readonly host: Host;
  readonly access: Pick<Access, "check">;
  /** What membership says of a node. */
  readonly stateOf: (id: string) => NodeState | undefined;
  /** Aborts when the endpoint stops. */
  readonly signal: AbortSignal;
}

/** The route. */
export function eventsRoute({ host, access, stateOf, signal }: EventsRouteParts): AdminRoute {
  let listeners = 0;
  return route("GET", "/api/v1/network/events", {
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
