/** Derives the configuration of a script's client node from that of its project. */
import { type DeclaredPlugin, isRecord } from "../../../core/mod.ts";
import type { MycnetConfig } from "../../../core/node/config/options.ts";
import { temporaryLabel } from "../../shared/node/temporary_clients.ts";

const discoveryPlugins: readonly unknown[] = ["dns", "etcd", "consul", "kubernetes"];
/** The built-in plugins whose settings a client needs, so that it fits into the cluster. */
const keptPlugins: readonly unknown[] = [
  ...discoveryPlugins,
  "tls",
  "tcp",
  "quic",
  "relay",
  "peers",
  "policy",
  "raft",
  "etcd-coordination",
  "tracing",
];
/** Their settings that belong to the project's node alone. */
const droppedSettings: readonly string[] = [
  "bindAddress",
  "advertiseAddress",
  "certPath",
  "keyPath",
];
/** The default plugins that serve others, or that write to the node's folder. */
const clientPlugins: MycnetConfig["plugins"] = {
  "admin": false,
  "invitations": false,
  "http-gateway": false,
  "prometheus": false,
  "files": false,
  "file": { inMemory: true },
};

/** A declared plugin instance, in its long form. */
interface Instance {
  readonly id: string;
  /** A built-in plugin's name, or the user's module. */
  readonly use: unknown;
  readonly config: Readonly<Record<string, unknown>>;
}

/** Returns the plugin instances that a configuration switches on. */
export function instancesIn({ plugins = {} }: MycnetConfig): Instance[] {
  return Object.entries(plugins).flatMap(([id, declared]): Instance[] => {
    if (!isRecord(declared)) return [];
    if (!("use" in declared)) return [{ id, use: id, config: declared }];
    return [{ id, use: declared.use, config: isRecord(declared.config) ? declared.config : {} }];
  });
}

/** True if the project's nodes have no certificates. */
export function isInsecure(project: MycnetConfig): boolean {
  return instancesIn(project).some((it) => it.use === "identity" && it.config.insecure === true);
}

/** True if a plugin finds nodes other than the static seeds. */
export function hasDiscovery(config: MycnetConfig): boolean {
  return instancesIn(config).some((it) => discoveryPlugins.includes(it.use));
}

/** Returns the modules of a project's own plugins, by id. */
export function ownPlugins(project: MycnetConfig): Record<string, string> {
  const modules = instancesIn(project).filter(({ use }) => /[/:]/.test(String(use)));
  return Object.fromEntries(modules.map(({ id, use }) => [id, String(use)]));
}

/** Returns the configuration of a client that listens nowhere and stores nothing. */
export function clientConfig(
  project: MycnetConfig,
  id: string,
  identity: DeclaredPlugin,
): MycnetConfig {
  const plugins: Record<string, DeclaredPlugin> = {};
  // Without certificates, Raft is a default only beside gossip, which a client does not run.
  if (isInsecure(project) && project.plugins?.swim) plugins.raft = {};
  if (project.defaults === false) Object.assign(plugins, impliedPlugins(project));
  for (const [id, declared] of Object.entries(project.plugins ?? {})) {
    if (declared === false && keptPlugins.includes(id)) plugins[id] = false;
  }
  for (const { id, use, config } of instancesIn(project)) {
    if (!keptPlugins.includes(use)) continue;
    plugins[id] = { use: use as string, config: clientSettings(use, config) };
  }
  const { cluster, stateDir, datacenter, connectionTimeout } = project.node ?? {};
  const own = { id, type: "hyphae", bindAddress: false, metadata: temporaryLabel } as const;
  return {
    node: { cluster, stateDir, datacenter, connectionTimeout, ...own },
    profiles: project.profiles,
    plugins: { ...plugins, ...clientPlugins, identity },
  };
}

/** Returns the entries that a project without defaults leaves unsaid. A client has the defaults. */
function impliedPlugins(project: MycnetConfig): Record<string, DeclaredPlugin> {
  const hasEtcd = instancesIn(project).some((it) => it.use === "etcd-coordination");
  const raft = hasEtcd ? false : {};
  return isInsecure(project) ? { raft, tls: false } : { raft };
}

function clientSettings(use: unknown, config: Instance["config"]): Instance["config"] {
  if (use !== "tls" && use !== "tcp" && use !== "quic") return config;
  return Object.fromEntries(
    Object.entries(config).filter(([key]) => !droppedSettings.includes(key)),
  );
}
