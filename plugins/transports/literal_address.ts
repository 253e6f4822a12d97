/** Resolves the address of a port once, for the APIs that predate `Peers.literalAddress`. */
import { lookup } from "node:dns/promises";
import { isIP } from "node:net";
import { formatHostPort, isWildcard, MycnetError, parseHostPort } from "../../core/mod.ts";

/**
 * Returns `host:port` with a literal IP address.
 * @param advertised the address to announce; port 0 stands for the port of `bound`.
 * @throws `address_invalid` for a wildcard, or a name that does not resolve.
 */
export async function literalAddress(bound: string, advertised: string): Promise<string> {
  const { host, port } = parseHostPort(advertised, "advertiseAddress");
  if (isWildcard(host)) {
    throw new MycnetError(
      "address_invalid",
      `advertiseAddress: "${advertised}" is a wildcard address; use one that other nodes can ` +
        "reach",
    );
  }
  const { address } = isIP(host) !== 0
    ? { address: host }
    : await lookup(host, { order: "ipv4first" }).catch((cause) => {
      throw new MycnetError("address_invalid", `${host} does not resolve to an IP address`, {
        cause,
      });
    });
  return formatHostPort(address, port === 0 ? parseHostPort(bound).port : port);
}
