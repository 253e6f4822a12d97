/** The admin routes for this node's health, peers, outbox and load balancing. */
import { z } from "zod";
import {
  addressField,
  type Delivery,
  errorFields,
  type Logger,
  MycnetError,
  type Peers,
  type Services,
} from "../../../core/mod.ts";
import { addPluginRemedy } from "../../shared/node/missing_plugin.ts";
import { json, problem, problemResponse } from "../../shared/http/problem.ts";
import { describedCall } from "./described_call.ts";
import {
  clusterSize,
  type EndpointView,
  networkHealth,
  nodeHealth,
  peerNamed,
  stats,
  topology,
} from "./summaries.ts";
import { type RawQueryInput, typedRoute } from "../../shared/http/router.ts";

/** The maximum number of dead letters in one response. */
const maxLetters = 1000;

const joinBody: z.ZodType<{ readonly seed_nodes: readonly string[] }> = z.lazy(() =>
  z.strictObject({
    seed_nodes: z.array(addressField()).min(1, "must list at least one seed").max(
      64,
      "must list at most 64 seeds",
    ),
  })
);
const leaveBody: z.ZodType<{ readonly reason: string }> = z.lazy(() =>
  z.strictObject({
    reason: z.string().max(200).default("leave requested through the admin API"),
  })
);

const lettersBody: z.ZodType<{ readonly ids: readonly number[] }> = z.lazy(() =>
  z.strictObject({
    ids: z.array(z.int().min(1)).max(maxLetters),
  })
);
const routeBody = z.lazy(() =>
  z.strictObject({
    balancer: z.string().min(1).max(63).optional(),
    weights: z.record(z.string(), z.number().min(0).max(1000)).optional(),
  })
);
const dropBody: z.ZodType<{ readonly node: string }> = z.lazy(() =>
  z.strictObject({
    node: z.string().min(1).max(63),
  })
);

/** @throws `unavailable` if the component is not running. */
function running<T>(component: T | undefined, name: string, plugin?: string): T {
  if (component !== undefined) return component;
  throw new MycnetError("unavailable", `this node's ${name} is not running`, {
    remedy: plugin && `${addPluginRemedy(plugin)} If the node is reloading, try again.`,
  });
}

const requirePeers = (view: EndpointView): Peers => running(view.peers(), "network layer");
const requireServices = (view: EndpointView): Services =>
  running(view.services(), "service directory", "services");
const requireDelivery = (view: EndpointView): Delivery =>
  running(view.delivery(), "message delivery", "delivery");

/** The routes for pending guaranteed messages and dead letters. */
function outboxRoutes(view: EndpointView) {
  const path = "/api/v1/network/outbox";
  return [
    typedRoute("GET", path, {
      summary: "Lists pending guaranteed messages and dead letters.",
      handler: () => {
        const delivery = requireDelivery(view);
        const waiting = delivery.waiting().filter(({ level }) => level === "guaranteed");
        const deadLetters = delivery.deadLetters(maxLetters);
        // An outbox whose database cannot be opened looks empty.
        const problem = view.control.health().reports.delivery?.reason;
        return json({ now: view.wallTime(), waiting, deadLetters, problem });
      },
    }),
    typedRoute("POST", `${path}/retry`, {
      summary: "Retries dead letters.",
      body: lettersBody,
      handler: async ({ body }) => ({ results: await requireDelivery(view).retryDead(body.ids) }),
    }),
    typedRoute("POST", `${path}/delete`, {
      summary: "Deletes dead letters.",
      body: lettersBody,
      handler: async ({ body }) => ({ count: await requireDelivery(view).deleteDead(body.ids) }),
    }),
    typedRoute("POST", `${path}/drop`, {
      summary: "Drops the pending messages for a node.",
      body: dropBody,
      handler: async ({ body }) => ({ count: await requireDelivery(view).drop(body.node) }),
    }),
  ];
}

/** The routes that explain and change load balancing. */
function balancingRoutes(view: EndpointView) {
  const change = (service: string | undefined, rule: z.output<typeof routeBody>) => {
    requireServices(view).setRoute(service, rule);
    return json({ service, ...rule });
  };
  return [
    typedRoute("GET", "/api/v1/services/:name/route", {
      summary: "Explains which node a call would go to, with routing rules, costs and health.",
      documented: {
        query: z.lazy(() =>
          z.object({ affinity: z.string(), method: z.string(), call: z.string() }).partial()
        ),
      },
      handler: (
        { params, query: { affinity, method, call } }: RawQueryInput<
          "affinity" | "method" | "call"
        >,
      ) => requireServices(view).explain(params.name, { affinity, method, ...describedCall(call) }),
    }),
    typedRoute("POST", "/api/v1/services/:name/route", {
      summary: "Changes how this node load-balances its calls to one service.",
      body: routeBody,
      handler: ({ params, body }) => change(params.name, body),
    }),
    typedRoute("POST", "/api/v1/route", {
      summary: "Changes how this node load-balances all its calls.",
      body: routeBody,
      handler: ({ body }) => change(undefined, body),
    }),
  ];
}

async function join(view: EndpointView, seeds: readonly string[]) {
  requirePeers(view);
  const joined = await view.control.join(seeds);
  await Promise.all(joined.map((it) => it.ok ? view.introduced(it.node.id) : undefined));
  const outcomes = joined.map((it) => it.ok ? { ...it, node: it.node.id } : it);
  const success = outcomes.some((it) => it.ok);
  const result = { success, seeds: outcomes, clusterSize: clusterSize(view) };
  if (success) return json(result);
  const reasons = outcomes.flatMap((it) => it.ok ? [] : `${it.address}: ${it.message}`);
  return problemResponse({
    ...problem("unreachable", `could not join through any seed; ${reasons.slice(0, 5).join("; ")}`),
    data: result,
  });
}

function leave(view: EndpointView, log: Logger, reason: string) {
  // Not awaited: leaving stops this endpoint, which waits for this response.
  view.control.leave(reason).catch((error) =>
    log.error("Failed to leave the cluster", errorFields(error))
  );
  return json({ leaving: true, reason }, 202);
}

/** Creates the routes. */
export function routes(view: EndpointView, log: Logger) {
  const network = "/api/v1/network";
  return [
    typedRoute("GET", `${network}/health`, {
      summary: "Returns the cluster's health as seen by this node.",
      handler: async () => networkHealth(view, await view.views()?.cluster()),
    }),
    typedRoute("GET", `${network}/node/:id/health`, {
      summary: "Returns one node's health, with reasons and statistics.",
      handler: ({ params }) => nodeHealth(view, params.id),
    }),
    typedRoute("GET", `${network}/peers`, {
      summary: "Lists peers with their links, health statistics and phi (failure suspicion level).",
      handler: () => ({ peers: view.peers()?.list() ?? [] }),
    }),
    typedRoute("GET", `${network}/peers/:id`, {
      summary: "Returns one peer.",
      handler: ({ params }) => peerNamed(view, params.id),
    }),
    ...outboxRoutes(view),
    typedRoute("GET", `${network}/topology`, {
      summary: "Returns members, links, reachability, and partially connected nodes.",
      handler: () => topology(view),
    }),
    typedRoute("GET", `${network}/stats`, {
      summary: "Returns this node's counters and gauges.",
      handler: () => stats(view),
    }),
    typedRoute("GET", `${network}/plugins`, {
      summary: "Lists the running plugins.",
      handler: () => ({ plugins: view.control.plugins() }),
    }),
    typedRoute("POST", `${network}/join`, {
      summary: "Joins a cluster through seed nodes.",
      body: joinBody,
      handler: ({ body }) => join(view, body.seed_nodes),
    }),
    typedRoute("POST", `${network}/leave`, {
      summary: "Makes this node leave the cluster and stop.",
      body: leaveBody,
      handler: ({ body }) => leave(view, log, body.reason),
    }),
    typedRoute("GET", "/api/v1/state-keys", {
      summary: "Lists this node's state keys, and the data that needs each.",
      handler: () => view.stateKeys(),
    }),
    typedRoute("GET", "/api/v1/services", {
      summary: "Lists services with their schemas and the nodes that serve them.",
      handler: () => ({ services: requireServices(view).list() }),
    }),
    ...balancingRoutes(view),
  ];
}
