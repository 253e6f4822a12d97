/**
 * The table of built-in plugins.
 *
 * Each entry is a literal `import()`, so that `deno compile` and `deno bundle` include every plugin
 * and a node loads only the ones that it runs.
 *
 * A new built-in plugin's name starts with `mycnet.`, because a user's plugin may have any other.
 */
import { type BuiltIns, seedTlsRandom } from "../core/mod.ts";
import type { PluginCatalog } from "../core/node/catalog.ts";
import { contractAdapter } from "./adapters/adapter.ts";
import { balancersOf, defaultsFor, standalone } from "./defaults.ts";
import { prepare } from "./prepare.ts";
import { serveForProgram } from "./communication/services/program_service.ts";
import { withReadiness } from "./communication/services/when_ready.ts";
import { settingsPlugin } from "./cluster/settings/plugin.ts";
import { lazyModule } from "./shared/node/lazy_module.ts";
import { warnOfUnfinishedWork } from "./shared/node/unfinished_work.ts";

// Each `import()` costs milliseconds, so plugins that usually run together are imported together.
const base = lazyModule(() => import("./base_plugins.ts"));
const state = lazyModule(() => import("./state_plugins.ts"));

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
  "mycnet.locks": async () => (await base()).locks,
  "mycnet.cron": async () => (await base()).cron,
  "mycnet.stores": async () => (await base()).stores,
  "mycnet.suspects": async () => (await base()).suspects,
  "mycnet.rolling-restart": async () => (await base()).rollingRestart,
  "identity": async () => (await base()).identity,
  "policy": async () => (await base()).policy,
  "databases": async () => (await base()).databases,
  "certificates": async () => (await base()).certificates,
  "removal": async () => (await base()).removal,
  "peers": async () => (await base()).peers,
  "delivery": async () => (await base()).delivery,
  "messenger": async () => (await base()).messenger,
  "spores": async () => (await base()).spores,
  "latent": async () => (await base()).latent,
  "services": async () => (await base()).services,
  "upkeep": async () => (await base()).upkeep,
  "views": async () => (await base()).views,
  "bulk": async () => (await base()).bulk,
};

/** Every built-in plugin, by name. */
export const builtIns: BuiltIns = {
  ...standard,
  "admin": async () => (await base()).admin,
  "memory": () => import("./transports/memory.ts"),
  "tcp": () => import("./transports/tcp.ts"),
  "tls": async () => (await base()).tls,
  "quic": () => import("./transports/quic.ts"),
  "relay": () => import("./transports/relay.ts"),
  "sockets": () => import("./transports/sockets.ts"),
  "file": async () => (await state()).file,
  "swim": () => import("./cluster/membership/swim.ts"),
  "static": async () => (await base()).staticSeeds,
  "dns": () => import("./discovery/dns.ts"),
  "etcd": () => import("./discovery/etcd.ts"),
  "consul": () => import("./discovery/consul.ts"),
  "kubernetes": () => import("./discovery/kubernetes.ts"),
  "adaptive": async () => (await base()).adaptive,
  "adaptive_bandwidth": () => import("./balancers/adaptive_bandwidth.ts"),
  "consistent_hash": () => import("./balancers/consistent_hash.ts"),
  "latency": () => import("./balancers/latency.ts"),
  "least_connections": () => import("./balancers/least_connections.ts"),
  "load": () => import("./balancers/load.ts"),
  "locality": () => import("./balancers/locality.ts"),
  "operation": () => import("./balancers/operation.ts"),
  "round_robin": async () => (await base()).roundRobin,
  "sticky": () => import("./balancers/sticky.ts"),
  "weighted": () => import("./balancers/weighted.ts"),
  "mycnet.learned": () => import("./balancers/learned/plugin.ts"),
  "raft": async () => (await state()).raft,
  "etcd-coordination": () => import("./cluster/coordination/etcd.ts"),
  "sessions": async () => (await state()).sessions,
  "mycnet.upgrade": async () => (await state()).upgrade,
  "mycnet.queues": async () => (await state()).queues,
  "mycnet.workflows": async () => (await state()).workflows,
  "mycnet.backups": async () => (await state()).backups,
  "failovers": async () => (await state()).failovers,
  "primary": () => import("./spores/primary.ts"),
  "seed": () => import("./spores/seed.ts"),
  "memory-exchange": () => import("./memory/exchange.ts"),
  "replication": () => import("./memory/replication.ts"),
  "replication-log": async () => (await state()).replicationLog,
  "files": async () => (await base()).files,
  "vm": () => import("./memory/machines/vm.ts"),
  "invitations": async () => (await base()).invitations,
  "kubernetes-join": () => import("./cluster/identity/kubernetes.ts"),
  "volume-join": () => import("./cluster/identity/volume.ts"),
  "http-gateway": async () => (await base()).httpGateway,
  "graphql": () => import("./communication/gateways/graphql.ts"),
  "public-gateway": () => import("./communication/gateways/public.ts"),
  "prometheus": async () => (await base()).prometheus,
  "probes": () => import("./operations/probes/plugin.ts"),
  "partition": () => import("./operations/faults/partition.ts"),
  "transactions": async () => (await state()).transactions,
  "tracing": async () => (await base()).tracing,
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
  // As a lazy module, it runs once, and before a simulation starts.
  warmUp: lazyModule(seedTlsRandom),
  standalone,
  warnOfUnfinishedWork,
  planClient: async (...args) => await (await import("./connect.ts")).planClient(...args),
  adapter: contractAdapter,
  serve: serveForProgram,
  withReadiness,
};
