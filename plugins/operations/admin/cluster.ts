/** The admin routes under /api/v1/cluster, which expose `Views` over HTTP. */
import { z } from "zod";
import {
  type AdminVisitor,
  type ClusterEvent,
  type ClusterView,
  type ConfigView,
  type Host,
  type LogLine,
  MycnetError,
  requestIdHeader,
  requestIdPattern,
  type Views,
} from "../../../core/mod.ts";
import { levels } from "../../../core/node/recorder.ts";
import { actionSchema } from "./views/wire.ts";
import { type Access, accountOf } from "./access.ts";
import { maxListeners } from "./events.ts";
import { event, eventHeaders, eventResponse } from "../../shared/http/event_stream.ts";
import { invalidFields } from "../../shared/http/body.ts";
import { json, problemOf } from "../../shared/http/problem.ts";
import { historyRoute } from "./history.ts";
import { clusterSessions } from "./sessions.ts";
import { typedRoute } from "../../shared/http/router.ts";
import type { ApplicationSource } from "../../shared/views/application_status.ts";
import { readApplication } from "./application.ts";
import type { EventResponse } from "../../shared/http/route_types.ts";

/** The dependencies of the routes. */
export interface ClusterRoutesDependencies {
  readonly host: Host;
  readonly access: Access;
  /** Aborts when the endpoint stops. */
  readonly signal: AbortSignal;
  readonly applicationSources: Iterable<ApplicationSource>;
  views(): Views | undefined;
}

const root = "/api/v1/cluster";
const count = z.coerce.number().int().min(0).max(2000);
const follow = z.stringbool().default(false).describe(
  "If true, streams new entries as server-sent events.",
);
const tail = count.default(100).describe("The number of past entries to send first.");
const pageQuery = z.lazy(() =>
  z.strictObject({
    limit: count.min(1).default(100).describe("The maximum number of nodes in a page."),
    after: z.string().regex(/^[^/]*$/, "must be a node's id; `next` is a whole path to request")
      .default("").describe("The id of the last node on the previous page."),
  })
);
/** A cursor of the timeline, or nothing. */
const eventIdPattern = /^([0-9a-z]{1,20}-\d{1,20})?$/;
const eventIdRule = "must be the id of an event";
const after = z.string().regex(eventIdPattern, eventIdRule).optional()
  .describe("Only events after the one with this id.");
const eventsQuery = z.strictObject({ tail, follow, after });
const watchQuery = z.lazy(() =>
  z.strictObject({
    events: count.optional().describe(
      "Also streams cluster events, named `event`, starting with this number of past events.",
    ),
    after,
  })
);
const logsQuery = z.lazy(() =>
  z.strictObject({
    tail,
    follow,
    node: z.string().optional().describe(
      "The id of the node whose log is read. Default: all nodes.",
    ),
    level: z.enum(levels).optional().describe("The minimum log level."),
    request: z.string().regex(
      requestIdPattern,
      `must be the header ${requestIdHeader} of a response`,
    )
      .optional().describe("Only the lines of the gateway's request with this id."),
    search: z.string().max(255).optional().describe("Only the lines with all these words."),
  })
);

function lastEventId({ headers }: Request): string | undefined {
  const id = headers.get("last-event-id") ?? undefined;
  if (id === undefined || eventIdPattern.test(id)) return id;
  throw invalidFields([{ field: "Last-Event-ID", message: eventIdRule }]);
}

function requireViews(deps: ClusterRoutesDependencies): Views {
  const views = deps.views();
  if (views === undefined) {
    throw new MycnetError("unavailable", "this node is starting or reloading");
  }
  return views;
}

/** Returns the views that a request's token may see. */
function viewsFor(deps: ClusterRoutesDependencies, { administers }: AdminVisitor): Views {
  const views = requireViews(deps);
  return administers ? views : views.withoutUserData();
}

/** Creates the routes. */
export function clusterRoutes(deps: ClusterRoutesDependencies) {
  return [
    historyRoute(deps.host, () => requireViews(deps)),
    typedRoute("GET", root, {
      summary:
        "Returns all nodes with their failing checks, the links, and reachability between nodes.",
      handler: () => requireViews(deps).cluster(),
    }),
    typedRoute("GET", `${root}/nodes`, {
      summary: "Lists one page of nodes, sorted by id. `next` is the path of the next page.",
      query: pageQuery,
      async handler({ query: { limit, after } }) {
        const rest = (await requireViews(deps).cluster()).nodes.filter(({ id }) => id > after);
        if (rest.length <= limit) return json({ nodes: rest });
        const next = `${root}/nodes?limit=${limit}&after=${encodeURIComponent(rest[limit - 1].id)}`;
        return json({ nodes: rest.slice(0, limit), next }, 200, { link: `<${next}>; rel="next"` });
      },
    }),
    typedRoute("GET", `${root}/sessions`, {
      summary: "Lists all session types and replication logs, with shards, lag and hot keys.",
      handler: ({ visitor }) => clusterSessions(deps.host, viewsFor(deps, visitor)),
    }),
    typedRoute("GET", `${root}/application`, {
      summary: "Returns the failed jobs and runs, the oldest waiting job and the last backup.",
      handler: () => readApplication(deps.host, deps.applicationSources, deps.signal),
    }),
    typedRoute("POST", `${root}/nodes/:id/actions`, {
      summary:
        "Drains, restarts or removes a node, or changes its balancer, log level or configuration.",
      body: actionSchema,
      async handler({ request, params, body }) {
        const { name } = deps.access.check(request);
        const views = requireViews(deps);
        await views.act(params.id, body, name);
        return json(body.do === "config" ? await pendingOf(views, params.id) : {}, 202);
      },
    }),
    typedRoute("GET", `${root}/nodes/:id/:view`, {
      summary: "Returns one view of any node. The view `views` lists the available views.",
      handler: ({ params, visitor }) => viewsFor(deps, visitor).read(params.id, params.view),
    }),
    ...streamRoutes(deps),
  ];
}

function streamRoutes(deps: ClusterRoutesDependencies) {
  const stream = streamResponder(deps);
  /** Each view is encoded once for all watchers. */
  const frames = new WeakMap<ClusterView, Uint8Array>();
  return [
    typedRoute("GET", `${root}/events`, {
      summary: "Lists or streams the events of all nodes. A stream resumes after Last-Event-ID.",
      query: eventsQuery,
      async handler({ request, visitor, query: { follow, tail, ...query } }) {
        const after = lastEventId(request) ?? query.after;
        const views = viewsFor(deps, visitor);
        if (!follow) return json({ events: await Array.fromAsync(views.events({ after, tail })) });
        return stream<ClusterEvent>(request, async function* (follow) {
          for await (const it of views.events({ after, tail, follow })) {
            yield event("item", it, it.id);
          }
        });
      },
    }),
    typedRoute("GET", `${root}/logs`, {
      summary: "Lists or streams the latest log lines of one node or all nodes.",
      scope: "operate",
      query: logsQuery,
      async handler({ request, query: { follow, ...query } }) {
        const views = requireViews(deps);
        if (!follow) return json({ lines: await Array.fromAsync(views.logs(query)) });
        return stream<LogLine>(request, async function* (follow) {
          for await (const it of views.logs({ ...query, follow })) yield event("item", it);
        });
      },
    }),
    typedRoute("GET", `${root}/watch`, {
      summary: "Streams the cluster state once per second, as server-sent events.",
      query: watchQuery,
      handler({ request, visitor, query: { events: tail, ...query } }) {
        let after = lastEventId(request) ?? query.after;
        const views = viewsFor(deps, visitor);
        return stream<ClusterView>(request, async function* (signal) {
          for await (const cluster of views.watch(signal)) {
            for await (const it of tail ? views.events({ after, tail }) : []) {
              yield event("event", it, after = it.id);
            }
            if (!frames.has(cluster)) frames.set(cluster, event("item", cluster));
            yield frames.get(cluster)!;
          }
        });
      },
    }),
  ];
}

/** Creates event stream responses. Each token has a limit, and its streams end when it is revoked. */
function streamResponder({ host, access, signal }: ClusterRoutesDependencies) {
  const open = new Map<string, number>();
  return <Item>(
    request: Request,
    source: (ends: AbortSignal) => AsyncIterator<Uint8Array>,
  ): EventResponse<Item> => {
    if (request.method === "HEAD") {
      // Nobody would cancel a stream.
      return new Response(null, { headers: eventHeaders }) as EventResponse<Item>;
    }
    const shown = { method: "GET", headers: new Headers(request.headers) };
    const name = accountOf(access.check(shown));
    const held = open.get(name) ?? 0;
    if (held >= maxListeners) {
      throw new MycnetError(
        "overloaded",
        `${name} has reached the limit of ${maxListeners} open streams`,
      );
    }
    open.set(name, held + 1);
    const over = new AbortController();
    const frames = source(AbortSignal.any([over.signal, signal]));
    return eventResponse<Item>(host, {
      async next() {
        const { done = false, value: frame } = await frames.next();
        access.check(shown);
        return { done, frame };
      },
      problem: problemOf,
      finished() {
        over.abort();
        open.set(name, open.get(name)! - 1);
      },
    });
  };
}

/** Returns the changes that wait for a restart of a node, if there are any. */
async function pendingOf(views: Views, node: string): Promise<Pick<ConfigView, "pending">> {
  const { pending } = await views.read(node, "config") as ConfigView;
  return pending?.length ? { pending } : {};
}
