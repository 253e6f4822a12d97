/**
 * The built-in plugins. built_in.ts explains the columns, and resolver.ts applies them.
 *
 * A plugin's own `needs` name capabilities. They are not repeated here: `defaultFor` says which
 * plugin meets one. Plugins that do not depend on each other start in the order of the rows.
 *
 * A new plugin's name starts with `mycnet.`, because a user's plugin may have any other.
 * namesakes.ts handles one that has an older name.
 */
import {
  admin,
  backups,
  bulk,
  coordination,
  cron,
  databases,
  delivery,
  failovers,
  invitations,
  latentExchange,
  locks,
  maintenance,
  membership,
  memoryExchange,
  type Plugin,
  queues,
  replication,
  replicationLog,
  rollingRestarts,
  services,
  sessions,
  sharedStores,
  sockets,
  sporeExchange,
  spores,
  store,
  topics,
  transactions,
  transport,
  views,
  workflows,
} from "../../core/mod.ts";
import { shards } from "../data/shards/contract.ts";
import { suspects } from "../shared/calls/suspects.ts";
import { upgrade } from "../shared/node/cluster_format.ts";
import type { PluginTable } from "./built_in.ts";
import {
  always,
  gossips,
  hasBulk,
  hasCoordination,
  hasServices,
  isClustered,
} from "./conditions.ts";

/** A client has no gossip key. */
const gossiping = ["sclerotia", "rhizomorph"] as const;

/** Every built-in plugin, by name. */
export const table: PluginTable = {
  // First, so that they stop last.
  "mycnet.locks": {
    load: () => import("../data/locks/plugin.ts"),
    isDefault: always,
    defaultFor: locks,
    brings: ["raft"],
    isSealed: true,
  },
  "mycnet.cron": {
    load: () => import("../data/cron/plugin.ts"),
    isDefault: always,
    defaultFor: cron,
    brings: ["raft"],
    isSealed: true,
  },
  "mycnet.stores": {
    load: () => import("../data/stores/plugin.ts"),
    isDefault: always,
    defaultFor: sharedStores,
    brings: ["raft", "spores"],
    isSealed: true,
  },
  "mycnet.suspects": {
    load: () => import("../cluster/suspects/plugin.ts"),
    isDefault: always,
    defaultFor: suspects,
    isSealed: true,
  },
  "mycnet.rolling-restart": {
    load: () => import("../operations/admin/maintenance/rolling_restart_plugin.ts"),
    isDefault: always,
    defaultFor: rollingRestarts,
    brings: ["views"],
    isSealed: true,
  },

  // Links, messages, and what keeps a node secure.
  "identity": {
    load: () => import("../cluster/identity/plugin.ts"),
    isRequired: true,
    standalone: { insecure: true },
  },
  "policy": { load: () => import("../cluster/identity/policy.ts"), isRequired: true },
  "databases": {
    load: () => import("../cluster/storage/databases.ts"),
    isDefault: always,
    defaultFor: databases,
  },
  "certificates": { load: () => import("../cluster/identity/renewal/plugin.ts"), isRequired: true },
  "removal": { load: () => import("../cluster/identity/removal.ts"), isRequired: true },
  "peers": { load: () => import("../cluster/peers/plugin.ts"), isRequired: true, brings: ["tls"] },
  "delivery": {
    load: () => import("../communication/messaging/delivery/plugin.ts"),
    isDefault: always,
    defaultFor: delivery,
  },
  "messenger": {
    load: () => import("../communication/messaging/messenger/plugin.ts"),
    isRequired: true,
  },

  // Spores, services and their operation.
  "spores": {
    load: () => import("../spores/plugin.ts"),
    isDefault: always,
    defaultFor: spores,
    brings: ["latent", "file"],
  },
  "latent": {
    load: () => import("../spores/latent.ts"),
    isDefault: always,
    defaultFor: latentExchange,
    isReplacedBy: isOwnExchange,
  },
  "services": {
    load: () => import("../communication/services/plugin.ts"),
    isDefault: always,
    defaultFor: services,
    needs: ["latent"],
    namedBy: balancersOfServices,
  },
  "mycnet.topics": {
    load: () => import("../communication/topics/plugin.ts"),
    isDefault: hasServices,
    defaultFor: topics,
    isSealed: true,
  },
  "upkeep": {
    load: () => import("../operations/admin/maintenance/plugin.ts"),
    isDefault: always,
    defaultFor: maintenance,
  },
  "views": {
    load: () => import("../operations/admin/views/plugin.ts"),
    isDefault: always,
    defaultFor: views,
  },
  "bulk": {
    load: () => import("../communication/bulk/transfer/plugin.ts"),
    isDefault: always,
    defaultFor: bulk,
  },

  // The other defaults of every node.
  "tls": {
    load: () => import("../transports/tls.ts"),
    isDefault: always,
    defaultFor: transport,
    isReplacedBy: isDirectTransport,
    standalone: false,
  },
  "static": { load: () => import("../discovery/static.ts"), isDefault: always, standalone: false },
  "adaptive": { load: () => import("../balancers/adaptive.ts"), isDefault: always },
  "round_robin": { load: () => import("../balancers/round_robin.ts"), isDefault: always },
  "admin": {
    load: () => import("../operations/admin/plugin.ts"),
    isDefault: always,
    defaultFor: admin,
    brings: ["views"],
    standalone: false,
  },
  "invitations": {
    load: () => import("../cluster/identity/invitations.ts"),
    isDefault: always,
    types: ["sclerotia"],
    defaultFor: invitations,
    standalone: false,
  },
  "http-gateway": {
    load: () => import("../communication/gateways/http.ts"),
    isDefault: always,
    brings: ["admin"],
    standalone: false,
  },
  "files": { load: () => import("../communication/bulk/files.ts"), isDefault: hasBulk },
  "prometheus": {
    load: () => import("../operations/metrics/prometheus.ts"),
    isDefault: always,
    brings: ["admin"],
    standalone: false,
  },
  "tracing": { load: () => import("../operations/tracing/opentelemetry.ts"), isDefault: always },

  // Consensus and gossip.
  "file": {
    load: () => import("../cluster/storage/file.ts"),
    isDefault: isClustered,
    defaultFor: store,
    standalone: { inMemory: true },
  },
  "raft": {
    load: () => import("../cluster/coordination/raft.ts"),
    isDefault: isClustered,
    defaultFor: coordination,
    brings: ["file", "mycnet.upgrade"],
    standalone: { bootstrap: true },
  },
  "sockets": {
    load: () => import("../transports/sockets.ts"),
    isDefault: gossips,
    types: gossiping,
    defaultFor: sockets,
    standalone: false,
  },
  "swim": {
    load: () => import("../cluster/membership/swim.ts"),
    isDefault: gossips,
    types: gossiping,
    defaultFor: membership,
    standalone: false,
  },

  // Data.
  "failovers": {
    load: () => import("../operations/failovers/plugin.ts"),
    isDefault: hasCoordination,
    defaultFor: failovers,
  },
  "replication-log": {
    load: () => import("../data/replication_log/plugin.ts"),
    isDefault: hasCoordination,
    defaultFor: replicationLog,
    brings: ["file", "mycnet.upgrade"],
  },
  "transactions": {
    load: () => import("../data/transactions/plugin.ts"),
    isDefault: hasCoordination,
    defaultFor: transactions,
    brings: ["raft", "mycnet.upgrade"],
  },
  "mycnet.shards": {
    load: () => import("../data/shards/plugin.ts"),
    defaultFor: shards,
    brings: ["transactions"],
  },
  "sessions": {
    load: () => import("../data/sessions/plugin.ts"),
    isDefault: hasCoordination,
    defaultFor: sessions,
    brings: ["mycnet.locks"],
  },
  "mycnet.upgrade": {
    load: () => import("../operations/upgrade/plugin.ts"),
    isDefault: hasCoordination,
    defaultFor: upgrade,
  },
  "mycnet.queues": {
    load: () => import("../data/queues/plugin.ts"),
    isDefault: hasCoordination,
    defaultFor: queues,
    brings: ["mycnet.shards"],
  },
  "mycnet.workflows": {
    load: () => import("../data/workflows/plugin.ts"),
    isDefault: hasCoordination,
    defaultFor: workflows,
    brings: ["mycnet.shards", "mycnet.queues"],
  },
  "mycnet.backups": {
    load: () => import("../data/backups/plugin.ts"),
    isDefault: hasCoordination,
    defaultFor: backups,
    brings: ["mycnet.cron", "mycnet.workflows"],
  },

  // Transports.
  "memory": { load: () => import("../transports/memory.ts") },
  "tcp": { load: () => import("../transports/tcp.ts") },
  "quic": { load: () => import("../transports/quic.ts") },
  "relay": { load: () => import("../transports/relay.ts") },

  // Discovery.
  "dns": { load: () => import("../discovery/dns.ts") },
  "etcd": { load: () => import("../discovery/etcd.ts") },
  "consul": { load: () => import("../discovery/consul.ts") },
  "kubernetes": { load: () => import("../discovery/kubernetes.ts") },

  // Balancers.
  "adaptive_bandwidth": { load: () => import("../balancers/adaptive_bandwidth.ts") },
  "consistent_hash": { load: () => import("../balancers/consistent_hash.ts") },
  "latency": { load: () => import("../balancers/latency.ts") },
  "least_connections": { load: () => import("../balancers/least_connections.ts") },
  "load": { load: () => import("../balancers/load.ts") },
  "locality": { load: () => import("../balancers/locality.ts") },
  "operation": { load: () => import("../balancers/operation.ts"), namedBy: balancersOfMethods },
  "sticky": { load: () => import("../balancers/sticky.ts") },
  "weighted": { load: () => import("../balancers/weighted.ts") },
  "mycnet.learned": { load: () => import("../balancers/learned/plugin.ts") },

  // Spore exchange and replicated memory.
  "primary": { load: () => import("../spores/primary.ts") },
  "seed": { load: () => import("../spores/seed.ts") },
  "memory-exchange": { load: () => import("../memory/exchange.ts"), defaultFor: memoryExchange },
  "replication": {
    load: () => import("../memory/replication.ts"),
    defaultFor: replication,
    brings: ["file"],
  },
  "vm": { load: () => import("../memory/machines/vm.ts") },

  // Others.
  "etcd-coordination": { load: () => import("../cluster/coordination/etcd.ts") },
  "kubernetes-join": { load: () => import("../cluster/identity/kubernetes.ts") },
  "volume-join": { load: () => import("../cluster/identity/volume.ts") },
  "graphql": { load: () => import("../communication/gateways/graphql.ts"), brings: ["admin"] },
  "public-gateway": { load: () => import("../communication/gateways/public.ts") },
  "probes": { load: () => import("../operations/probes/plugin.ts") },
  "partition": { load: () => import("../operations/faults/partition.ts") },
};

/** A relay carries links only over another transport. */
function isDirectTransport({ name, provides }: Plugin<unknown>): boolean {
  return provides.id === transport.id && name !== "relay";
}

/** An exchange names its tier only once it runs, so any of the user's may be the latent one. */
function isOwnExchange({ name, provides }: Plugin<unknown>): boolean {
  if (provides.id === latentExchange.id) return true;
  return provides.id === sporeExchange.id && name !== "primary" && name !== "seed";
}

/** Returns the balancers that the configuration of `services` names. */
function balancersOfServices(config: unknown): string[] {
  const { balancer, routes } = Object(config);
  const ofRoutes = Object.values(routes ?? {}).map((it) => Object(it).balancer);
  return [balancer, ...ofRoutes].filter((it) => typeof it === "string");
}

/** Returns the balancers that the configuration of `operation` names. */
function balancersOfMethods(config: unknown): string[] {
  const { methods, otherwise = "adaptive" } = Object(config);
  return [otherwise, ...Object.values(methods ?? {})].filter((it) => typeof it === "string");
}
