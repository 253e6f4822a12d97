/** Chooses the plugins, identity and seeds of the client node that `connect` starts. */
import { resolve } from "node:path";
import type { Host } from "../core/kernel/host.ts";
import type { ClientPlan } from "../core/node/catalog.ts";
import type { MycnetConfig } from "../core/node/config/options.ts";
import { temporaryIdentity } from "./cluster/identity/temporary.ts";
import { clientConfig, hasDiscovery, isInsecure } from "./connect/client_config.ts";
import { seedsOf } from "./connect/seeds.ts";
import { activeStateDir } from "./shared/http/token_files.ts";

/** Implements `PluginCatalog.planClient`. */
export async function planClient(
  project: MycnetConfig,
  baseDir: string,
  host: Host,
): Promise<ClientPlan> {
  const stateDir = await activeStateDir(resolve(baseDir, project.node?.stateDir ?? ".mycnet"));
  const id = `script-${host.randomBytes(6).toHex()}`;
  const identity = isInsecure(project)
    ? { insecure: true, folder: false }
    : { use: await temporaryIdentity(stateDir, id, host) };
  return {
    config: clientConfig({ ...project, node: { ...project.node, stateDir } }, id, identity),
    seeds: await seedsOf(project, stateDir, host),
    hasDiscovery: hasDiscovery(project),
  };
}
