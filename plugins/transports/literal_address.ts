/** Resolves the address of a port once, for the APIs that predate `Peers.literalAddress`. */
import { isIP } from "node:net";
import {
  formatHostPort,
  type Host,
  isWildcard,
  MycnetError,
  parseHostPort,
} from "../../core/mod.ts";
import { lookUpName } from "../shared/network/name_lookup.ts";

/**
 * Returns `host:port` with a literal IP address.
 * @param advertised the address to announce; port 0 stands for the port of `bound`.
 * @throws `address_invalid` for a wildcard, or a name that does not resolve.
 */
export async function literalAddress(
  host: Host,
  bound: string,
  advertised: string,
): Promise<string> {
  const { host: name, port } = parseHostPort(advertised, "advertiseAddress");
  if (isWildcard(name)) {
    throw new MycnetError(
      "address_invalid",
      `advertiseAddress: "${advertised}" is a wildcard address; use one that other nodes can ` +
        "reach",
    );
  }
  const [address] = isIP(name) !== 0
    ? [name]
    : await lookUpName(host, name, "ipv4first").catch((cause) => {
      throw new MycnetError("address_invalid", `${name} does not resolve to an IP address`, {
        cause,
      });
    });
  return formatHostPort(address, port === 0 ? parseHostPort(bound).port : port);
}
