/**
 * The table of built-in plugins.
 *
 * Each entry is a literal `import()`, so that `deno compile` and `deno bundle` include every plugin
 * and a node loads only the ones that it runs.
 *
 * A new built-in plugin's name starts with `mycnet.`, because a user's plugin may have any other.
 */
import type { BuiltIns } from "../core/kernel/plugins_config.ts";
import type { PluginCatalog } from "../core/node/catalog.ts";
import { contractAdapter } from "./adapters/adapter.ts";
import { balancersOf, defaultsFor, standalone } from "./defaults.ts";
import { prepare } from "./prepare.ts";
import { serveForProgram } from "./communication/services/program_service.ts";
import { withReadiness } from "./communication/services/when_ready.ts";
import { settingsPlugin } from "./cluster/settings/plugin.ts";
import { warnOfUnfinishedWork } from "./shared/node/unfinished_work.ts";

/** The standard plugins that can be switched off. */
const optional: readonly string[] = [
  "mycnet.locks",
  "mycnet.cron",
  "mycnet.stores",
  "mycnet.rolling-restart",
  "bulk",
];

/** The plugins that every kind of node runs. */
const standard: BuiltIns = {
  // First, so that they stop last.
  "mycnet.locks": () => import("./data/locks/plugin.ts"),
  "mycnet.cron": () => import("./data/cron/plugin.ts"),
  "mycnet.stores": () => import("./data/stores/plugin.ts"),
  "mycnet.suspects": () => import("./cluster/suspects/plugin.ts"),
  "mycnet.rolling-restart": () =>
    import("./operations/admin/maintenance/rolling_restart_plugin.ts"),
  "identity": () => import("./cluster/identity/plugin.ts"),
  "policy": () => import("./cluster/identity/policy.ts"),
  "databases": () => import("./cluster/storage/databases.ts"),
  "certificates": () => import("./cluster/identity/renewal/plugin.ts"),
  "removal": () => import("./cluster/identity/removal.ts"),
  "peers": () => import("./cluster/peers/plugin.ts"),
  "delivery": () => import("./communication/messaging/delivery/plugin.ts"),
  "messenger": () => import("./communication/messaging/messenger/plugin.ts"),
  "spores": () => import("./spores/plugin.ts"),
  "latent": () => import("./spores/latent.ts"),
  "services": () => import("./communication/services/plugin.ts"),
  "upkeep": () => import("./operations/admin/maintenance/plugin.ts"),
  "views": () => import("./operations/admin/views/plugin.ts"),
  "bulk": () => import("./communication/bulk/transfer/plugin.ts"),
};

/** Every built-in plugin, by name. */
export const builtIns: BuiltIns = {
  ...standard,
  "admin": () => import("./operations/admin/plugin.ts"),
  "memory": () => import("./transports/memory.ts"),
  "tcp": () => import("./transports/tcp.ts"),
  "tls": () => import("./transports/tls.ts"),
  "quic": () => import("./transports/quic.ts"),
  "relay": () => import("./transports/relay.ts"),
  "sockets": () => import("./transports/sockets.ts"),
  "file": () => import("./cluster/storage/file.ts"),
  "swim": () => import("./cluster/membership/swim.ts"),
  "static": () => import("./discovery/static.ts"),
  "dns": () => import("./discovery/dns.ts"),
  "etcd": () => import("./discovery/etcd.ts"),
  "consul": () => import("./discovery/consul.ts"),
  "kubernetes": () => import("./discovery/kubernetes.ts"),
  "adaptive": () => import("./balancers/adaptive.ts"),
  "adaptive_bandwidth": () => import("./balancers/adaptive_bandwidth.ts"),
  "consistent_hash": () => import("./balancers/consistent_hash.ts"),
  "latency": () => import("./balancers/latency.ts"),
  "least_connections": () => import("./balancers/least_connections.ts"),
  "load": () => import("./balancers/load.ts"),
  "locality": () => import("./balancers/locality.ts"),
  "operation": () => import("./balancers/operation.ts"),
  "round_robin": () => import("./balancers/round_robin.ts"),
  "sticky": () => import("./balancers/sticky.ts"),
  "weighted": () => import("./balancers/weighted.ts"),
  "mycnet.learned": () => import("./balancers/learned/plugin.ts"),
  "raft": () => import("./cluster/coordination/raft.ts"),
  "etcd-coordination": () => import("./cluster/coordination/etcd.ts"),
  "sessions": () => import("./data/sessions/plugin.ts"),
  "mycnet.upgrade": () => import("./operations/upgrade/plugin.ts"),
  "mycnet.queues": () => import("./data/queues/plugin.ts"),
  "mycnet.workflows": () => import("./data/workflows/plugin.ts"),
  "mycnet.backups": () => import("./data/backups/plugin.ts"),
  "failovers": () => import("./operations/failovers/plugin.ts"),
  "primary": () => import("./spores/primary.ts"),
  "seed": () => import("./spores/seed.ts"),
  "memory-exchange": () => import("./memory/exchange.ts"),
  "replication": () => import("./memory/replication.ts"),
  "replication-log": () => import("./data/replication_log/plugin.ts"),
  "files": () => import("./communication/bulk/files.ts"),
  "vm": () => import("./memory/machines/vm.ts"),
  "invitations": () => import("./cluster/identity/invitations.ts"),
  "kubernetes-join": () => import("./cluster/identity/kubernetes.ts"),
  "volume-join": () => import("./cluster/identity/volume.ts"),
  "http-gateway": () => import("./communication/gateways/http.ts"),
  "graphql": () => import("./communication/gateways/graphql.ts"),
  "public-gateway": () => import("./communication/gateways/public.ts"),
  "prometheus": () => import("./operations/metrics/prometheus.ts"),
  "probes": () => import("./operations/probes/plugin.ts"),
  "partition": () => import("./operations/faults/partition.ts"),
  "transactions": () => import("./data/transactions/plugin.ts"),
  "tracing": () => import("./operations/tracing/opentelemetry.ts"),
};

/** The plugin catalog that the entry points pass to core. */
export const catalog: PluginCatalog = {
  builtIns,
  standard: Object.keys(standard),
  required: Object.keys(standard).filter((it) => !optional.includes(it)),
  settings: settingsPlugin,
  defaults(config) {
    const balancers = balancersOf(config).filter((name) => Object.hasOwn(builtIns, name));
    return { ...defaultsFor(config), ...Object.fromEntries(balancers.map((name) => [name, {}])) };
  },
  prepare,
  standalone,
  warnOfUnfinishedWork,
  planClient: async (...args) => await (await import("./connect.ts")).planClient(...args),
  adapter: contractAdapter,
  serve: serveForProgram,
  withReadiness,
};
