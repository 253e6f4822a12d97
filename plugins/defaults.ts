/** Which built-in plugins run when the configuration does not name them. */
import { resolve } from "node:path";
import { type Entry, isRecord, type PluginsConfig } from "../core/mod.ts";
import type { MycnetConfig } from "../core/node/config/options.ts";
import { hasKeys } from "./cluster/settings/plugin.ts";

/** The plugins that run unless switched off. {@linkcode defaultsFor} adds more. */
const defaultPlugins: PluginsConfig = {
  "tls": {},
  "static": {},
  "adaptive": {},
  "round_robin": {},
  "admin": {},
  "invitations": {},
  "http-gateway": {},
  "files": {},
  "prometheus": {},
  "tracing": {},
};

/** Membership by gossip. */
const membershipPlugins: PluginsConfig = { "sockets": {}, "swim": {} };
/** Consensus, and the file store in which Raft and gossip persist their state. */
const consensusPlugins: PluginsConfig = { "file": {}, "raft": {} };
/** The plugins built on coordination, which run wherever a built-in coordination plugin does. */
const statePlugins: PluginsConfig = {
  "failovers": {},
  "replication-log": {},
  "transactions": {},
  "sessions": {},
  "mycnet.upgrade": {},
  "mycnet.queues": {},
  "mycnet.workflows": {},
  "mycnet.backups": {},
};

/**
 * Returns the plugin instances that run unless the configuration overrides them.
 *
 * - Raft runs on a node with keys from `mycnet init`: not if `tls` is off or `identity` is
 *   insecure.
 * - So does gossip, whose key is among them, unless `node.bindAddress` is false. Nodes without
 *   keys, as in the simulator and test clusters, open no gossip port unless they configure `swim`.
 * - `"swim": false` switches gossip off and any other value switches it on, together with
 *   `sockets`. A hyphae runs the plugin but does not gossip.
 * - `"bulk": false` switches `files` off too.
 * - `replication` brings `memory-exchange`, and `vm` brings both.
 */
export function defaultsFor({ node, plugins = {} }: MycnetConfig): PluginsConfig {
  const { swim, tls, identity } = plugins;
  const keyless = isRecord(identity) && identity.insecure === true;
  const isSecure = tls !== false && !keyless;
  const gossips = swim === undefined ? isSecure && node?.bindAddress !== false : swim !== false;
  const hasRaft = Boolean(plugins.raft ?? (gossips || isSecure));
  return {
    ...defaultPlugins,
    ...(plugins.bulk === false ? { "files": false } : {}),
    ...(gossips || isSecure ? consensusPlugins : {}),
    ...(gossips ? membershipPlugins : {}),
    ...(hasRaft !== Boolean(plugins["etcd-coordination"]) ? statePlugins : {}),
    ...(plugins.replication || plugins.vm ? { "memory-exchange": {} } : {}),
    ...(plugins.vm ? { "replication": {} } : {}),
  };
}

/**
 * Returns the balancers that the configuration of `services` names. A built-in one needs no entry
 * of its own.
 */
export function balancersOf({ plugins = {} }: MycnetConfig): string[] {
  const { balancer, routes } = plugins.services as { balancer?: unknown; routes?: unknown } ?? {};
  const ofServices = isRecord(routes) ? Object.values(routes) : [];
  return [balancer, ...ofServices.map((it) => isRecord(it) ? it.balancer : undefined)]
    .filter((it) => typeof it === "string");
}

/** The capabilities that connect a node to a network. */
const networking: ReadonlySet<string> = new Set([
  "discovery",
  "identity",
  "membership",
  "sockets",
  "transport",
]);
/** The default plugins that a standalone node does not need, or could not secure without keys. */
const networkDefaults: ReadonlySet<string> = new Set([
  "tls",
  "static",
  "sockets",
  "swim",
  "admin",
  "invitations",
  "http-gateway",
  "prometheus",
]);

/**
 * Adapts the entries to a standalone node. Undefined if the configuration needs a network.
 *
 * A standalone node is unauthenticated, which is safe because it listens on no port.
 */
export function standaloneEntries(
  entries: readonly Entry[],
  { node, plugins = {} }: MycnetConfig,
): Entry[] | undefined {
  const isOwn = ({ id }: Entry) => id in plugins;
  if (typeof node?.bindAddress === "string") return undefined;
  if (entries.some((it) => isOwn(it) && networking.has(it.plugin.provides.id))) return undefined;
  return entries
    .filter((it) => isOwn(it) || !networkDefaults.has(it.id))
    .map((it) =>
      !isOwn(it) && it.id in standaloneConfigs ? { ...it, config: standaloneConfigs[it.id] } : it
    );
}

/** The default configurations that differ on a standalone node. */
const standaloneConfigs: Readonly<Record<string, unknown>> = {
  "identity": { insecure: true },
  "file": { inMemory: true },
  "raft": { bootstrap: true },
};

/** The entries of a standalone node; undefined if it has keys or its configuration needs a network. */
export async function standalone(
  entries: Entry[],
  config: MycnetConfig,
  cwd: string,
): Promise<Entry[] | undefined> {
  const left = standaloneEntries(entries, config);
  if (left === undefined) return undefined;
  return await hasKeys(resolve(cwd, config.node?.stateDir ?? ".mycnet")) ? undefined : left;
}
