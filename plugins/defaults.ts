/** Which built-in plugins run when the configuration does not name them. */
import { resolve } from "node:path";
import { type Declaration, isRecord } from "../core/kernel/declaration.ts";
import type { Entry } from "../core/kernel/plan.ts";
import type { MycnetConfig } from "../core/node/config/declaration.ts";
import { hasKeys } from "./settings/plugin.ts";

/** What runs unless it is switched off; {@linkcode defaultsFor} adds membership. */
const usualPlugins: Declaration = {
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
const membershipPlugins: Declaration = { "sockets": {}, "swim": {} };
/** Agreement, and what it and gossip remember. */
const lastingPlugins: Declaration = { "file": {}, "raft": {} };
/** What is built on coordination, and runs wherever a built-in coordination plugin does. */
const statePlugins: Declaration = {
  "failovers": {},
  "replication-log": {},
  "transactions": {},
  "sessions": {},
  "mycnet.upgrade": {},
};

/**
 * What runs unless a declaration says otherwise, instance by instance.
 *
 * Agreement is part of it for a node that `mycnet init` gave its keys: not where `tls` is switched off or
 * `identity` is insecure. So is gossip, whose key is among them, unless `node.bindAddress` is false.
 * Nodes without it, as those of the simulator and of test clusters, open no port beside their links
 * unless they declare `swim`. `"swim": false` switches it off, and any
 * other `"swim"` on; `sockets` comes and goes with it. A hyphae takes the plugin and does not gossip.
 * `memory-exchange` comes with `replication`, and both with `vm`.
 */
export function defaultsFor({ node, plugins = {} }: MycnetConfig): Declaration {
  const { swim, tls, identity } = plugins;
  const keyless = isRecord(identity) && identity.insecure === true;
  const isSecure = tls !== false && !keyless;
  const gossips = swim === undefined ? isSecure && node?.bindAddress !== false : swim !== false;
  const hasRaft = Boolean(plugins.raft ?? (gossips || isSecure));
  return {
    ...usualPlugins,
    ...(gossips || isSecure ? lastingPlugins : {}),
    ...(gossips ? membershipPlugins : {}),
    ...(hasRaft !== Boolean(plugins["etcd-coordination"]) ? statePlugins : {}),
    ...(plugins.replication || plugins.vm ? { "memory-exchange": {} } : {}),
    ...(plugins.vm ? { "replication": {} } : {}),
  };
}

/** The balancers that the configuration of `services` names; a built-in runs without being declared. */
export function balancersOf({ plugins = {} }: MycnetConfig): string[] {
  const { balancer, routes } = plugins.services as { balancer?: unknown; routes?: unknown } ?? {};
  const ofServices = isRecord(routes) ? Object.values(routes) : [];
  return [balancer, ...ofServices.map((it) => isRecord(it) ? it.balancer : undefined)]
    .filter((it) => typeof it === "string");
}

/** What makes a node one of a network, by what the plugins provide. */
const networking: ReadonlySet<string> = new Set([
  "discovery",
  "identity",
  "membership",
  "sockets",
  "transport",
]);
/** What a node without a network has no use for, or could not protect without keys. */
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
 * The same entries for a node that stands alone; undefined if what was declared wants a network.
 *
 * A standalone node is unauthenticated, which is safe because it listens on no port.
 */
export function aloneEntries(
  entries: readonly Entry[],
  { node, plugins = {} }: MycnetConfig,
): Entry[] | undefined {
  const isOwn = ({ id }: Entry) => id in plugins;
  if (typeof node?.bindAddress === "string") return undefined;
  if (entries.some((it) => isOwn(it) && networking.has(it.plugin.provides.id))) return undefined;
  return entries
    .filter((it) => isOwn(it) || !networkDefaults.has(it.id))
    .map((it) => !isOwn(it) && it.id in aloneConfigs ? { ...it, config: aloneConfigs[it.id] } : it);
}

/** What is another way for a node that stands alone. */
const aloneConfigs: Readonly<Record<string, unknown>> = {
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
  const left = aloneEntries(entries, config);
  if (left === undefined) return undefined;
  return await hasKeys(resolve(cwd, config.node?.stateDir ?? ".mycnet")) ? undefined : left;
}
