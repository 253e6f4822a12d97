/** Finds the networks over which a peer may be reachable. */
import {
  type Connection,
  hasIp,
  hostOf,
  parseAddress,
  transportsFor,
} from "../../../../core/mod.ts";
import type { PathsContext } from "./context.ts";
import type { ResumableLink } from "./group.ts";

/** The number of networks per peer that are used. */
const maxNetworks = 4;
const localOnly = /^(127\.|::1$|localhost$|169\.254\.|fe[89ab].:)/i;

/** Returns the key of the path that a connection takes: the remote host, or the relay. */
export function pathKeyOf({ via, remoteAddress }: Connection): string {
  return via === undefined ? networkKeyOf(remoteAddress) : relayKeyOf(via);
}

/** Returns the key of the path through a relay. */
export function relayKeyOf(via: string): string {
  return `via ${via}`;
}

/** Returns the host of `host:port`. All transports to one host share a network. */
export function networkKeyOf(target: string): string {
  return hostOf(target).replace(/^\[(::ffff:(?=\d+\.))?|\]$/g, "");
}

/**
 * Returns a linked peer's addresses by network, starting with the network of the link.
 *
 * Unless the peer has configured its addresses, those that are unlikely to be another network are
 * left out: loopback, link-local, this machine's own, host names, and the other IP version.
 */
export async function networksOf(
  context: PathsContext,
  { link, connection, listed }: ResumableLink,
  home: string,
  signal: AbortSignal,
): Promise<Map<string, string[]>> {
  const networks = new Map<string, string[]>([[home, []]]);
  const isLocal = (key: string): boolean => localOnly.test(key) || context.ownHosts().includes(key);
  const isDistinct = (key: string): boolean =>
    listed || !isLocal(key) && !isLocal(home) && key.includes(":") === home.includes(":");
  for (const address of context.addresses(link.peer.id)) {
    const parsed = parseAddress(address);
    const [transport] = transportsFor(parsed, context.transports());
    if (transport === undefined || transport.detours !== undefined) continue;
    const limits = { signal, timeoutMs: context.timeoutMs };
    const targets = hasIp(parsed.target) || transport.resolve === undefined
      ? [parsed.target]
      : !listed
      ? []
      : await transport.resolve(parsed.target, limits).catch(() => []);
    // A name with several addresses may stand for several nodes.
    const target = targets.find((it) => networkKeyOf(it) === home) ??
      (targets.length === 1 ? targets[0] : undefined);
    if (target === undefined) continue;
    const key = networkKeyOf(target);
    if (!networks.has(key) && isDistinct(key) && networks.size < maxNetworks) networks.set(key, []);
    networks.get(key)?.push(`${transport.scheme}://${target}`);
  }
  const scheme = [...context.transports()].find(({ id }) => id === connection.transport)?.scheme;
  if (scheme !== undefined && pathKeyOf(connection) === home) {
    networks.get(home)!.push(`${scheme}://${connection.remoteAddress}`);
  }
  for (const [key, addresses] of networks) networks.set(key, [...new Set(addresses)]);
  return networks;
}
