/** The admin routes that publish and listen. They know no schema; subscribers check the values. */
import { encode } from "@mycnet/protocols/codec";
import { z } from "zod";
import {
  type AdminVisitor,
  BoundedQueue,
  defineTopic,
  drained,
  type Host,
  MycnetError,
  topicFilter,
  type TopicGap,
  topicSubject,
} from "../../../core/mod.ts";
import { event, eventResponse } from "../../shared/http/event_stream.ts";
import { fromJsonValue, toJsonValue } from "../../shared/http/json_values.ts";
import { problemOf } from "../../shared/http/problem.ts";
import type { EventResponse } from "../../shared/http/route_types.ts";
import { typedGroup, typedRoute } from "../../shared/http/router.ts";
import { defaultBacklog, maxBacklogBytes } from "./subscription.ts";
import type { TopicNode } from "./topic_node.ts";

const maxListeners = 64;

/** An item of the stream of a topic. */
export type TopicItem =
  | { readonly type: "subscribed" }
  | ({ readonly type: "gap" } & TopicGap)
  | {
    readonly type: "value";
    readonly params: Readonly<Record<string, string>>;
    readonly value: unknown;
    readonly from: string;
  };

const anyValue = z.unknown();
const publishBody = z.strictObject({
  topic: z.string(),
  params: z.record(z.string(), z.string()).default({}),
  value: anyValue,
});
const listenQuery = z.strictObject({
  topic: z.string(),
  params: z.string().default("").describe("The parameters to match, as a URL's query string."),
});

type Plugin = Pick<TopicNode, "publish" | "subscribe">;

/** Creates the routes. @param signal aborts when the plugin stops. */
export function topicRoutes(host: Host, topics: Plugin, signal: AbortSignal) {
  let listeners = 0;
  return typedGroup("/api/v1/topics", [
    typedRoute("POST", "/api/v1/topics/publish", {
      summary: "Publishes a value to a topic.",
      body: publishBody,
      handler: async ({ body: { topic, params, value } }) => {
        const subject = topicSubject(defineTopic(topic, anyValue), params);
        await topics.publish(subject, encode(fromJsonValue(value, "value")));
      },
    }),
    typedRoute("GET", "/api/v1/topics/listen", {
      summary: "Streams the values of a topic as server-sent events.",
      scope: "operate",
      query: listenQuery,
      handler: async ({ query, request, visitor }) => {
        // Nobody would cancel the stream of a HEAD request.
        if (request.method === "HEAD") return new Response() as EventResponse<TopicItem>;
        if (listeners >= maxListeners) {
          throw new MycnetError("overloaded", `this node already streams ${maxListeners} topics`);
        }
        using owned = new DisposableStack();
        listeners++;
        owned.defer(() => listeners--);
        const queue = new BoundedQueue<Uint8Array>(
          { signal: AbortSignal.any([request.signal, signal]), capacity: defaultBacklog },
          (dropped) => frameOf({ type: "gap", reason: "backlog", dropped }),
          undefined,
          { maxSize: maxBacklogBytes, sizeOf: (frame) => frame.length },
        );
        owned.defer(queue.end);
        owned.use(await subscribe(topics, query, queue));
        return streamItems(host, queue, visitor, owned.move());
      },
    }),
  ]);
}

function frameOf(item: TopicItem): Uint8Array {
  return event("item", item);
}

async function subscribe(
  topics: Plugin,
  query: z.output<typeof listenQuery>,
  queue: BoundedQueue<Uint8Array>,
): Promise<Disposable> {
  const definition = defineTopic(query.topic, anyValue);
  const subscription = await topics.subscribe({
    definition,
    filter: topicFilter(definition, Object.fromEntries(new URLSearchParams(query.params))),
    handler: (value, { params, from }) =>
      queue.push(frameOf({ type: "value", params, value: toJsonValue(value), from })),
    onGap: (gap) => queue.push(frameOf({ type: "gap", ...gap })),
  });
  queue.keep(frameOf({ type: "subscribed" }));
  return subscription;
}

/** Streams a queue for as long as the token is valid, and then disposes of `owned`. */
function streamItems(
  host: Host,
  queue: BoundedQueue<Uint8Array>,
  visitor: AdminVisitor,
  owned: DisposableStack,
): EventResponse<TopicItem> {
  const items = queue.read();
  // The endpoint stops before this plugin, and would wait for the stream.
  owned.use(host.on(drained, queue.end));
  return eventResponse<TopicItem>(host, {
    async next() {
      const { done = false, value: frame } = await items.next();
      if (!visitor.administers) {
        throw new MycnetError("unauthenticated", "the token is no longer valid");
      }
      if (done) throw new MycnetError("closed", "the node is draining, stopping or reloading");
      return { done, frame };
    },
    problem: problemOf,
    finished: () => owned.dispose(),
  });
}
