/** Chooses the plugins, identity and seeds of the client node that `connect` starts. */
import { resolve } from "node:path";
import type { Host } from "../../../core/mod.ts";
import type { ClientPlan } from "../../../core/node/catalog.ts";
import { mergeConfig, type MycnetConfig } from "../../../core/node/config/options.ts";
import { temporaryIdentity } from "../../cluster/identity/temporary.ts";
import { clientConfig, hasDiscovery, isInsecure, ownPlugins } from "./client_config.ts";
import { seedsOf } from "./seeds.ts";
import { operatorTags } from "../../shared/certificates/operator.ts";
import { activeStateDir } from "../../shared/http/token_files.ts";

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
