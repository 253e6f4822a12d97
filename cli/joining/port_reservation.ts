/**
 * Reserves the ports of a joining node, and supports the check that other nodes can reach it.
 *
 * Until the node runs, this process listens on its port and sends a nonce to every connection. The
 * nonce proves to the admitting node that it has reached this machine.
 */
import { networkInterfaces } from "node:os";
import { joinLimits } from "@mycnet/protocols/joining";
import { formatHostPort, type Host, listenAt, MycnetError, parseHostPort } from "../../core/mod.ts";

/** The default ports for links, gossip and the admin endpoint. */
const defaultPorts = { links: 7000, gossip: 7946, admin: 7080 };
/** How many consecutive ports are tried, for machines with several nodes. */
const maxPortOffset = 50;

/** A port that is held for the node until disposed of. */
export interface PortReservation extends Disposable {
  /** The port for links. */
  readonly port: number;
  /** The settings that the node needs; absent for the default ports. */
  readonly bindAddress?: string;
  readonly adminAddress?: string;
  /** The bytes sent to every connection. */
  readonly nonce: Uint8Array;
}

/**
 * Chooses a port and listens on it.
 * @param declared the configured bind address. Without one, the default ports or the next free ones
 * are used.
 * @throws {MycnetError} `address_in_use`.
 */
export async function reservePort(
  declared: string | undefined,
  host: Host,
): Promise<PortReservation> {
  const nonce = host.randomBytes(joinLimits.nonceBytes);
  const listen = async (hostname: string, port: number) =>
    await listenAt(hostname, (hostname) => Deno.listen({ hostname, port }));
  if (declared !== undefined) {
    const { host: hostname, port } = parseHostPort(declared, "node.bindAddress");
    const listener = await listen(hostname, port);
    return serve(listener, nonce, {});
  }
  for (let above = 0; above < maxPortOffset; above++) {
    using held = new DisposableStack();
    try {
      const links = held.use(await listen("", defaultPorts.links + above));
      using _gossip = await listen("", defaultPorts.gossip + above);
      using _admin = await listen("127.0.0.1", defaultPorts.admin + above);
      held.move();
      return serve(
        links,
        nonce,
        above === 0 ? {} : {
          bindAddress: `0.0.0.0:${defaultPorts.links + above}`,
          adminAddress: `127.0.0.1:${defaultPorts.admin + above}`,
        },
      );
    } catch (error) {
      if (!(error instanceof Deno.errors.AddrInUse)) throw error;
    }
  }
  throw new MycnetError("address_in_use", `no free port at or above ${defaultPorts.links}`, {
    remedy: "Set node.bindAddress in the configuration.",
  });
}

/** Returns a free admin address for a client node, or undefined if the default port is free. */
export function clientAdminAddress(): string | undefined {
  for (let above = 0; above < maxPortOffset; above++) {
    const port = defaultPorts.admin + above;
    try {
      Deno.listen({ hostname: "127.0.0.1", port }).close();
      return above === 0 ? undefined : `127.0.0.1:${port}`;
    } catch (error) {
      if (!(error instanceof Deno.errors.AddrInUse)) throw error;
    }
  }
  return undefined; // The node reports the problem when it starts.
}

function serve(
  listener: Deno.TcpListener,
  nonce: Uint8Array,
  settings: Pick<PortReservation, "bindAddress" | "adminAddress">,
): PortReservation {
  const answer = async () => {
    for await (const connection of listener) {
      connection.write(nonce).catch(() => {}).finally(() => connection.close());
    }
  };
  answer().catch(() => {}); // The reachability check then fails, which is reported.
  return {
    ...settings,
    port: listener.addr.port,
    nonce,
    [Symbol.dispose]: () => listener.close(),
  };
}

/** Whether the host of `host:port` is an address of this machine. */
export function isOwnAddress(address: string): boolean {
  const { host } = parseHostPort(address);
  return Object.values(networkInterfaces()).flat().some((it) =>
    it !== undefined && formatHostPort(it.address, 0) === formatHostPort(host, 0)
  );
}
