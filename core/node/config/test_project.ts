/** The part of a project's configuration that the nodes of a test cluster take over. */
import { defined } from "@mycnet/protocols/codec";
import { dirname } from "node:path";
import { isRecord } from "../../mod.ts";
import { readConfig } from "./file.ts";
import { checkShape, type MycnetConfig } from "./options.ts";

/**
 * The built-in plugins whose settings name ports, keys, folders or other servers. A test must not
 * reach the project's real cluster, its etcd or its backups.
 */
const deploymentPlugins: ReadonlySet<string> = new Set([
  ...["identity", "certificates", "invitations", "kubernetes-join", "volume-join"],
  ...["tls", "tcp", "quic", "memory", "relay", "swim", "sockets"],
  ...["static", "dns", "etcd", "consul", "kubernetes", "seed"],
  ...["raft", "etcd-coordination", "file", "databases", "files", "mycnet.backups", "vm"],
  ...["admin", "http-gateway", "graphql", "prometheus", "probes", "public-gateway"],
]);

/** A project's settings for test nodes. */
export interface TestProject {
  readonly config: MycnetConfig;
  /** The folder against which its relative paths are resolved. */
  readonly folder: string;
}

/** Reads a configuration file, without what ties a node to its deployment. */
export async function readTestProject(path: string): Promise<TestProject> {
  const file = await readConfig(path);
  const { defaults, node = {}, plugins = {}, profiles } = checkShape(
    file.value,
    `${file.path}: mycnet`,
  );
  const { datacenter, rack, capacity, metadata } = node;
  const kept = Object.entries(plugins).filter(([id, declared]) => {
    const name = isRecord(declared) && "use" in declared ? declared.use : id;
    return !deploymentPlugins.has(String(name));
  });
  const config = {
    defaults,
    profiles,
    node: defined({ datacenter, rack, capacity, metadata }),
    plugins: Object.fromEntries(kept),
  };
  return { config, folder: dirname(file.path) };
}
