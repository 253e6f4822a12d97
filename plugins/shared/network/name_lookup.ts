/** The only use of the system's resolver. A simulated host answers in its place. */
import type { Host } from "../../../core/mod.ts";
import { nodeDns } from "../node/builtins.ts";

/**
 * Returns the IP addresses of a host name.
 * @param order `verbatim` keeps the resolver's order.
 * @throws the resolver's error, with a `code` such as `ENOTFOUND`, if the name has none.
 */
export async function lookUpName(
  host: Host,
  name: string,
  order: "verbatim" | "ipv4first",
): Promise<readonly string[]> {
  if (host.lookUpName !== undefined) return await host.lookUpName(name);
  const found = await nodeDns().lookup(name, { all: true, order });
  return found.map(({ address }) => address);
}
