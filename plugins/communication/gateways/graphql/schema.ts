/** The resolvers for the schema in type_defs.ts. */
import type { GraphQLSchema } from "graphql";
import { createSchema } from "graphql-yoga";
import { invalidFields } from "../../../shared/http/body.ts";
import {
  type AdminVisitor,
  type ClusterEvent,
  type ClusterNode,
  type ClusterView,
  errorFields,
  type Host,
  type NodeAction,
  type NodeControl,
  type Views,
} from "../../../../core/mod.ts";
import { refusesWrites } from "../../../shared/node/outage.ts";
import { typeDefs } from "./type_defs.ts";

/** The dependencies of the resolvers. */
export interface Sources {
  readonly host: Host;
  readonly views: Views;
  readonly control: NodeControl;
  /** The id of this node. */
  readonly self: string;
}

/** The per-request context of the resolvers. */
export interface Context {
  readonly visitor: AdminVisitor;
  /** Turns a source that ends when its signal aborts into a subscription. */
  subscribe<T>(source: (signal: AbortSignal) => AsyncIterable<T>): AsyncIterable<T>;
}

type OfNode = { readonly nodeId?: string | null };

/** A resolver that may query other nodes, and so has a high cost. */
function remoteField<A>(resolve: (args: A, context: Context) => unknown) {
  return {
    extensions: { cost: 100 },
    resolve: (_: unknown, args: A, context: Context) => resolve(args, context),
  };
}

/** Returns the views that a request's token may see. */
function viewsFor({ views }: Sources, { visitor }: Context): Views {
  return visitor.administers ? views : views.withoutUserData();
}

function subscription<A>(
  source: (args: A, signal: AbortSignal, context: Context) => AsyncIterable<unknown>,
) {
  return {
    subscribe: (_: unknown, args: A, context: Context) =>
      context.subscribe((signal) => source(args, signal, context)),
    resolve: (item: unknown) => item,
  };
}

function checkRange(field: string, value: number, most: number): void {
  if (value < 1 || value > most) throw invalidFields([{ field, message: `must be 1 to ${most}` }]);
}

function countRunning(nodes: readonly { readonly state: string }[]): number {
  return nodes.filter(({ state }) => ["alive", "suspect", "draining"].includes(state)).length;
}

async function networkStats({ views, self }: Sources, { nodeId }: OfNode) {
  const { links } = await views.read(nodeId ?? self, "stats") as { links: Record<string, number> };
  return { ...links, activeConnections: links.up, avgLatencyMs: links.averageRoundTripMs };
}

function queries(sources: Sources) {
  const { views, self } = sources;
  const nodes = async (wanted: (node: ClusterNode) => boolean) =>
    (await views.cluster()).nodes.filter(wanted);
  return {
    peers: () => nodes((it) => it.id !== self),
    topology: () => views.cluster(),
    nodeInfo: async (_: unknown, { nodeId }: OfNode) => (await nodes((it) => it.id === nodeId))[0],
    unhealthyNodes: () => nodes((it) => it.state !== "left" && it.health === "unhealthy"),
    async clusterHealth() {
      const all = await nodes((it) => it.state !== "left");
      const counts = { healthy: 0, degraded: 0, unhealthy: 0 };
      for (const { health } of all) counts[health]++;
      const shared = Object.entries(counts).find(([, count]) => count === all.length)?.[0];
      const isOutage = all.some(({ failing }) => failing.some(refusesWrites));
      return {
        ...counts,
        status: isOutage ? "unhealthy" : shared ?? "degraded",
        reasons: all.flatMap(({ id, failing }) => failing.map((it) => `${id}: ${it.reason}`)),
      };
    },
    networkStats: remoteField((args: OfNode) => networkStats(sources, args)),
    view: remoteField(({ nodeId, name }: OfNode & { name: string }, context) =>
      viewsFor(sources, context).read(nodeId ?? self, name)
    ),
    events: remoteField(({ tail }: { tail: number }, context) => {
      checkRange("tail", tail, 1000);
      return Array.fromAsync(viewsFor(sources, context).events({ tail }));
    }),
  };
}

function mutations({ host, views, control, self }: Sources) {
  const action = (what: NodeAction["do"]) =>
    remoteField(async ({ nodeId, ...args }: OfNode, { visitor }) => {
      const given = Object.fromEntries(Object.entries(args).filter(([, it]) => it !== null));
      // The copy gives GraphQL's objects a prototype.
      await views.act(
        nodeId ?? self,
        { do: what, ...structuredClone(given) } as NodeAction,
        visitor.name!,
      );
      return true;
    });
  return {
    joinCluster: remoteField(async ({ seedNodes }: { seedNodes: string[] }) => {
      checkRange("seedNodes.length", seedNodes.length, 64);
      const seeds = await control.join(seedNodes);
      const { peers } = await views.read(self, "peers") as { peers: { state: string }[] };
      return {
        success: seeds.some((it) => it.ok),
        message: seeds.map((it) => `${it.address}: ${it.ok ? `joined ${it.node.id}` : it.message}`)
          .join("; "),
        clusterSize: 1 + countRunning(peers),
      };
    }),
    leaveCluster: remoteField((_, { visitor }) => {
      // Not awaited: leaving stops the endpoint, which waits for this response.
      control.leave(`asked to leave by ${visitor.name}`)
        .catch((error) => host.log.error("Failed to leave the cluster", errorFields(error)));
      return true;
    }),
    updateConfig: action("config"),
    drainNode: action("drain"),
    restartNode: action("restart"),
    removeNode: action("remove"),
    setStrategy: action("strategy"),
    setLogLevel: action("logLevel"),
  };
}

/** Serializes the topology without its statistics, which change constantly. */
function shapeOf({ nodes, links }: ClusterView): string {
  return [
    ...nodes.map((it) => `${it.id} ${it.address} ${it.state} ${it.health}`),
    ...links.map((it) => `${[it.from, it.to].sort()} ${it.via} ${it.health}`),
  ].sort().join("\n");
}

function subscriptions(sources: Sources) {
  const { host, views } = sources;
  return {
    peerEvents: subscription(({ after }: { after?: string | null }, follow, context) =>
      viewsFor(sources, context).events({ after: after ?? undefined, follow })
    ),
    topologyChanges: subscription(async function* (_, signal) {
      let last;
      for await (const cluster of views.watch(signal)) {
        const shape = shapeOf(cluster);
        if (shape !== last) yield cluster;
        last = shape;
      }
    }),
    networkStatsStream: subscription(
      async function* (args: OfNode & { intervalSecs: number }, signal) {
        checkRange("intervalSecs", args.intervalSecs, 3600);
        while (!signal.aborted) {
          yield await networkStats(sources, args);
          await host.sleep(args.intervalSecs * 1000, signal);
        }
      },
    ),
  };
}

/** The schema with its resolvers. */
export function clusterSchema(sources: Sources): GraphQLSchema {
  return createSchema<Context>({
    typeDefs,
    resolvers: {
      Query: queries(sources),
      Mutation: mutations(sources),
      Subscription: subscriptions(sources),
      Node: {
        nodeId: (it: ClusterNode) => it.id,
        cpu: (it: ClusterNode) => it.own?.cpu,
        methods: (it: ClusterNode) => it.own?.methods,
      },
      Topology: {
        localNode: (it: ClusterView) => it.seenFrom,
        clusterSize: (it: ClusterView) => countRunning(it.nodes),
        members: (it: ClusterView) => it.nodes,
      },
      Event: {
        nodeId: (it: ClusterEvent) => it.node,
        data: { extensions: { cost: 30 }, resolve: (it: ClusterEvent) => it },
      },
    },
  });
}
