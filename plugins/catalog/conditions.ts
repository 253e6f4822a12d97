/** The conditions under which a built-in plugin is a default. */
import { isRecord } from "../../core/mod.ts";
import type { MycnetConfig } from "../../core/node/config/options.ts";

/** On every node. */
export function always(): boolean {
  return true;
}

/** True for a node with keys from `mycnet init`. Those of the simulator and test clusters have none. */
function isSecure({ plugins: { tls, identity } = {} }: MycnetConfig): boolean {
  return tls !== false && !(isRecord(identity) && identity.insecure === true);
}

/** True if `swim` is declared, or the node has the gossip key and takes links. */
export function gossips(config: MycnetConfig): boolean {
  const swim = config.plugins?.swim;
  if (swim !== undefined) return swim !== false;
  return isSecure(config) && config.node?.bindAddress !== false;
}

/** True for a node that has keys or gossips. */
export function isClustered(config: MycnetConfig): boolean {
  return gossips(config) || isSecure(config);
}

/** True if exactly one of the built-in coordination plugins runs. */
export function hasCoordination(config: MycnetConfig): boolean {
  const hasRaft = Boolean(config.plugins?.raft ?? isClustered(config));
  return hasRaft !== Boolean(config.plugins?.["etcd-coordination"]);
}

/** True unless `bulk` is switched off. */
export function hasBulk(config: MycnetConfig): boolean {
  return config.plugins?.bulk !== false;
}

/** True unless `services` is switched off. */
export function hasServices(config: MycnetConfig): boolean {
  return config.plugins?.services !== false;
}
