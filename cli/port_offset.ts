/**
 * Runs several nodes of one configuration on one machine. Each node adds its own offset to all its
 * ports, and has the first node as its seed.
 */
import type { NodeType } from "@mycnet/protocols/identity";
import { type Entry, formatHostPort, isRecord, isWildcard, parseHostPort } from "../core/mod.ts";
import { defaultLinkPort } from "../plugins/cluster/settings/plugin.ts";
import { declaredNode } from "./state_folder.ts";

/** The fields of the node's and of any plugin's configuration that hold one of its own ports. */
const addressFields = ["bindAddress", "advertiseAddress"];

/**
 * Adds an offset to an address's port. Returns undefined for port 0, and for an invalid address,
 * which the node reports when it starts.
 */
function offsetAddress(address: unknown, offset: number): string | undefined {
  if (typeof address !== "string") return undefined;
  try {
    const { host, port } = parseHostPort(address);
    return port === 0 ? undefined : formatHostPort(host, port + offset);
  } catch {
    return undefined;
  }
}

/** Returns the address fields of a configuration, with their ports offset. */
function offsetFields(config: unknown, offset: number): Record<string, string> {
  if (!isRecord(config)) return {};
  const fields = addressFields.map((name) => [name, offsetAddress(config[name], offset)]);
  return Object.fromEntries(fields.filter(([, address]) => address !== undefined));
}

/**
 * Returns a plugin's entry with an offset added to its configured and default ports.
 * @param bindAddress replaces `node.bindAddress`, without the offset.
 */
export function withPortOffset(entry: Entry, offset: number, bindAddress?: string): Entry {
  const { config = {}, plugin } = entry;
  if (!isRecord(config)) return entry;
  if (entry.id === "settings" && isRecord(config.node)) {
    const given = bindAddress === undefined ? {} : { bindAddress };
    const node = { ...config.node, ...offsetFields(config.node, offset), ...given };
    // Only the plugin knows whether the node's type listens by default.
    return { ...entry, config: { ...config, node, defaultPort: defaultLinkPort + offset } };
  }
  const parsed = plugin.parse(config);
  if (!parsed.ok) return entry;
  return { ...entry, config: { ...config, ...offsetFields(parsed.value, offset) } };
}

/** A node that is to be started. */
export interface NodeToStart {
  readonly id: string;
  readonly type: NodeType;
}

/** Returns the address at which a local process reaches a bind address. */
function localDialAddress(bind: string): string {
  const { host, port } = parseHostPort(bind);
  return isWildcard(host) ? `127.0.0.1:${port}` : bind;
}

/**
 * Returns the options of `mycnet node` that each node needs besides `--id`.
 * @param before the number of nodes that were already on this machine.
 * @param value the unvalidated `mycnet` key of the configuration.
 */
export function startOptions(
  nodes: readonly NodeToStart[],
  before: number,
  value: unknown,
): readonly (readonly string[])[] {
  const { bindAddress } = declaredNode(value);
  // A hyphae does not listen by default, so it cannot be a seed.
  const listens = ({ type }: NodeToStart) => type !== "hyphae" || bindAddress !== undefined;
  const seedOffset = before > 0 ? 0 : nodes.findIndex(listens);
  const seed = seedOffset < 0
    ? undefined
    : offsetAddress(bindAddress ?? `0.0.0.0:${defaultLinkPort}`, seedOffset);
  return nodes.map((_, at) => {
    const offset = before + at;
    return [
      ...(offset === 0 ? [] : ["--port-offset", `${offset}`]),
      ...(seed === undefined || offset === seedOffset ? [] : ["--seed", localDialAddress(seed)]),
    ];
  });
}
