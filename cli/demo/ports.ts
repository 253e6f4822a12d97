/**
 * Chooses ports for the demo's nodes.
 *
 * A port is unbound before its node starts and while the node is dead. So ports are chosen below
 * the ephemeral range (from 32768 on Linux, from 49152 in RFC 6335), where no outgoing connection
 * can take them.
 */
import { MycnetError } from "../../core/mod.ts";

const firstPort = 20_000;
const firstEphemeralPort = 32_768;
const maxTries = 1000;

/**
 * Returns distinct loopback ports that were free a moment ago.
 * @param random returns numbers in [0, 1).
 * @throws {MycnetError} `address_in_use` if none can be found.
 */
export function freePorts(count: number, random: () => number): number[] {
  const listeners: Deno.Listener[] = [];
  try {
    for (let tries = 0; listeners.length < count; tries++) {
      const port = firstPort + Math.floor(random() * (firstEphemeralPort - firstPort));
      try {
        listeners.push(Deno.listen({ hostname: "127.0.0.1", port }));
      } catch (error) {
        if (!(error instanceof Deno.errors.AddrInUse)) throw error;
        if (tries < maxTries) continue;
        throw new MycnetError(
          "address_in_use",
          `no free port from ${firstPort} to ${firstEphemeralPort - 1}`,
        );
      }
    }
    return listeners.map((it) => (it.addr as Deno.NetAddr).port);
  } finally {
    for (const listener of listeners) listener.close();
  }
}
