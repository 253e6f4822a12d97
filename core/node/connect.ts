/**
 * `connect`: a temporary client node in the project's running cluster.
 *
 * It has a random id and keeps nothing on disk, so any number of scripts run beside the project's
 * node. Of the project's plugins it starts only those that it needs to reach the cluster.
 */
import { dirname } from "node:path";
import {
  createHost,
  discovery,
  type Host,
  MycnetError,
  raceTimeout,
  textOf,
  validateStrictly,
} from "../mod.ts";
import type { PluginCatalog } from "./catalog.ts";
import { findConfig } from "./config/file.ts";
import { checkShape, type ConnectOptions, mergeConfig } from "./config/options.ts";
import { overPresets } from "./config/presets.ts";
import { createNodeWith } from "./create_node.ts";
import type { Node } from "./node.ts";
import * as rules from "./option_rules.ts";

/** How long a discovery plugin gets to find a node, in ms. */
const discoveryMs = 5000;

/** Implements `connect`. */
export async function connectWith(catalog: PluginCatalog, options: ConnectOptions): Promise<Node> {
  validateStrictly("connect", options, rules.connect, "config_invalid");
  const { cwd = Deno.cwd(), log, operator, plugins } = options;
  const file = await findConfig(options.config, cwd);
  if (file === undefined) throw noProject(cwd);
  const project = checkShape(file.value, `${file.path}: mycnet`);
  const baseDir = dirname(file.path);
  const host = createHost();
  const { config, seeds, hasDiscovery, ownPlugins = {} } = await catalog.planClient(
    project,
    baseDir,
    host,
    operator,
  );
  const node = await createNodeWith(catalog, {
    ...mergeConfig(config, { plugins: overPresets(catalog.builtIns, config.plugins, plugins) }),
    config: false,
    cwd: baseDir,
    standalone: false,
    log,
  });
  try {
    await Promise.any(seeds.map((it) => node.cluster.join([it])));
  } catch (error) {
    const discovers = hasDiscovery ||
      node.plugins().some((it) =>
        it.provides === discovery.id && Object.hasOwn(plugins ?? {}, it.id)
      );
    if (discovers && await findsNode(node, host)) return node;
    await node.stop();
    const leftOut = Object.entries(ownPlugins).filter(([id]) => !Object.hasOwn(plugins ?? {}, id));
    throw notRunning(file.path, (error as AggregateError).errors, leftOut);
  }
  return node;
}

/** Waits for a link to any node. */
async function findsNode(node: Node, host: Host): Promise<boolean> {
  const isLinked = () => node.members().some((it) => it.links.length > 0);
  const events = node.events();
  const waitForLink = async (): Promise<boolean> => {
    for await (const _ of events) if (isLinked()) return true;
    return false;
  };
  try {
    return isLinked() || await raceTimeout(host, discoveryMs, waitForLink(), isLinked);
  } finally {
    await events.return?.();
  }
}

function noProject(cwd: string): MycnetError {
  const message = `connect: there is no deno.json with a "mycnet" key in ${cwd} or above it`;
  return new MycnetError("config_unreadable", message, {
    remedy: "Run the script in the project's folder, or name the project's deno.json with " +
      "MYCNET_CONFIG or the option config.",
  });
}

/** @param leftOut the id and module of each of the project's own plugins that did not run. */
function notRunning(
  configPath: string,
  errors: readonly unknown[],
  leftOut: readonly (readonly [id: string, module: string])[],
): MycnetError {
  const reasons = errors.map((it) => textOf(it).replace("No seed could be reached: ", ""));
  const message = [`connect: no node of ${configPath} could be reached`, ...reasons].join("; ");
  const remedy =
    "Start the project's node with `mycnet node`, or list a running one in static.seeds.";
  if (leftOut.length === 0) return new MycnetError("unreachable", message, { remedy });
  const ids = leftOut.map(([id]) => `"${id}"`).join(", ");
  const entries = leftOut.map(([id, module]) => `"${id}": { use: "${module}" }`).join(", ");
  const why = `connect does not load the project's own plugins (${ids}), because their ` +
    "settings, such as a port or a folder, belong to the project's node";
  return new MycnetError("unreachable", `${message}; ${why}`, {
    remedy: `${remedy} If it runs, pass those that are transports, discovery sources or ` +
      `authenticators, without a bindAddress: connect({ plugins: { ${entries} } }).`,
  });
}
