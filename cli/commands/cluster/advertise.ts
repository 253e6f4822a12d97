/** The option `--advertise` of the commands that write a node's configuration. */
import { isWildcard, MycnetError, parseHostPort } from "../../../core/mod.ts";

/** Returns the host of the address. @throws if other nodes could not dial it. */
export function advertisedHost(address: string): string {
  const { host } = parseHostPort(address, "--advertise");
  if (!isWildcard(host)) return host;
  throw new MycnetError("address_invalid", `--advertise: "${address}" names no machine`, {
    remedy: "Give a name or an IP address at which other nodes reach this one.",
  });
}
