/** Chooses the plugins, identity and seeds of the client node that `connect` starts. */
import { resolve } from "node:path";
import { type Host, isRecord, withTimeout } from "../../../core/mod.ts";
import type { ClientPlan } from "../../../core/node/catalog.ts";
import { mergeConfig, type MycnetConfig } from "../../../core/node/config/options.ts";
import { temporaryIdentity } from "../../cluster/identity/temporary.ts";
import {
  clientConfig,
  hasDiscovery,
  instancesIn,
  isInsecure,
  ownPlugins,
} from "./client_config.ts";
import { clusterPaths, entriesIn } from "../../shared/storage/state_files.ts";
import { fetchWithSystemRoots } from "../../shared/http/system_roots.ts";
import { operatorTags } from "../../shared/certificates/operator.ts";
import {
  activeStateDir,
  adminNotePath,
  adminTokenPath,
  readNote,
  readToken,
} from "../../shared/http/token_files.ts";

/** How long a node on this machine gets to name its addresses, in ms. */
const answerMs = 3000;
/** The most addresses that are dialled. */
const maxSeeds = 16;

/** Implements `PluginCatalog.planClient`. */
export async function planClient(
  project: MycnetConfig,
  baseDir: string,
  host: Host,
  isOperator = false,
): Promise<ClientPlan> {
  const stateDir = await activeStateDir(resolve(baseDir, project.node?.stateDir ?? ".mycnet"));
  const id = `script-${host.randomBytes(6).toHex()}`;
  const tags = isOperator ? operatorTags : {};
  const identity = isInsecure(project)
    ? { insecure: true, folder: false }
    : { use: await temporaryIdentity(stateDir, id, host, tags) };
  const config = clientConfig({ ...project, node: { ...project.node, stateDir } }, id, identity);
  return {
    // Without certificates, a node's metadata stands in for its tags.
    config: isOperator ? mergeConfig(config, { node: { metadata: tags } }) : config,
    seeds: await seedsOf(project, stateDir, host),
    hasDiscovery: hasDiscovery(project),
    ownPlugins: ownPlugins(project),
  };
}

/** Returns the addresses of the nodes on this machine, and then the configured seeds. */
async function seedsOf(
  project: MycnetConfig,
  stateDir: string,
  host: Host,
): Promise<string[]> {
  const folders = await entriesIn(clusterPaths(stateDir).nodes);
  const reported = await Promise.all(folders.map((it) => askAddresses(stateDir, it.name, host)));
  const local = reported.flat();
  // A node may have no admin endpoint, or advertise an address that only other machines reach.
  const bound = project.node?.bindAddress ?? (local.length === 0 && "0.0.0.0:7000");
  const all = [...local, ...(bound ? [bound] : []), ...staticSeeds(project)];
  const dialled = all.map((it) => `${it}`.replace(/(^|\/)(0\.0\.0\.0|\[::\]):/, "$1127.0.0.1:"));
  return [...new Set(dialled)].slice(0, maxSeeds);
}

/** Asks a node's admin endpoint, because a flag such as `--bind` overrides the configuration. */
async function askAddresses(stateDir: string, id: string, host: Host): Promise<string[]> {
  const note = await readNote(adminNotePath(stateDir, id));
  if (note === undefined) return [];
  const limit = { host, ms: answerMs, what: id, signal: new AbortController().signal };
  try {
    const token = await readToken(host, adminTokenPath(stateDir, id));
    const headers = { authorization: `Bearer ${token}` };
    return await withTimeout(limit, async (signal) => {
      const url = `${note.address}/api/v1/network/stats`;
      const response = await fetchWithSystemRoots(url, { headers, signal, redirect: "error" });
      const { addresses } = await response.json();
      return Array.isArray(addresses) ? addresses : [];
    });
  } catch {
    return []; // A crash leaves the note behind.
  }
}

function staticSeeds(project: MycnetConfig): unknown[] {
  return instancesIn(project)
    .flatMap(({ use, config }) => use === "static" ? config.seeds ?? [] : [])
    .map((it) => isRecord(it) ? it.address : it);
}
