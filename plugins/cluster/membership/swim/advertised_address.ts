/**
 * The gossip address that this node advertises.
 *
 * The peers plugin chooses among the machine's addresses. Gossip carries the address as bytes, so a
 * host name is resolved, and again every minute. A changed address is announced to the members.
 */
import {
  addressesChanged,
  formatHostPort,
  type Host,
  MycnetError,
  parseHostPort,
  type Peers,
} from "../../../../core/mod.ts";

/** How often an advertised host name is resolved. */
const resolveMs = 60_000;

interface AdvertisedAddressDependencies {
  readonly host: Host;
  readonly peers: Pick<Peers, "literalAddress">;
  /** The bound address. */
  readonly bound: string;
  /** Returns the configured address to advertise, if any. */
  readonly advertised: () => string | undefined;
}

/** Tracks the gossip address that this node advertises, and announces changes. */
export class AdvertisedAddress implements Disposable {
  /** `host:port`, the host a literal IP address. */
  address: string;
  /** Called when the address changes. */
  onMoved: ((address: string) => void) | undefined;
  readonly #dependencies: AdvertisedAddressDependencies;
  readonly #undo = new DisposableStack();

  private constructor(dependencies: AdvertisedAddressDependencies, address: string) {
    this.#dependencies = dependencies;
    this.address = address;
    const look = () => void this.#resolve();
    this.#undo.use(dependencies.host.on(addressesChanged, look));
    this.#undo.use(
      dependencies.host.every(resolveMs, () => dependencies.advertised() !== undefined && look()),
    );
  }

  /**
   * Determines the address, and tracks it until disposed of. @throws Like `Peers.literalAddress`.
   */
  static async find(dependencies: AdvertisedAddressDependencies): Promise<AdvertisedAddress> {
    const { peers, bound, advertised } = dependencies;
    return new AdvertisedAddress(dependencies, await peers.literalAddress(bound, advertised()));
  }

  [Symbol.dispose](): void {
    this.#undo.dispose();
  }

  async #resolve(): Promise<void> {
    const { host, peers, bound, advertised } = this.#dependencies;
    try {
      const address = await peers.literalAddress(bound, advertised());
      if (address === this.address || this.#undo.disposed) return;
      host.log.info("Gossip address changed.", { address, before: this.address });
      this.address = address;
      this.onMoved?.(address);
    } catch {
      // The name did not resolve this time, so keep the current address.
    }
  }
}

// By default gossip listens on the link host, 946 ports above the link port. The usual 7000 then
// gives Serf's usual 7946, and nodes on one machine need to differ only in `node.bindAddress`. A
// node's gossip address can also be guessed from its link address; linked peers report it in their
// hello.

/** The offset from the link port to the gossip port. */
export const gossipPortOffset = 946;
/** The gossip address of a node that accepts no links. */
const unlinkedAddress = "0.0.0.0:7946";
const highestPort = 65_535;

/**
 * The gossip port for a link port, or undefined if it is out of range. Port 0 (any free port) stays
 * 0.
 */
export function defaultGossipPort(linkPort: number): number | undefined {
  if (linkPort === 0) return 0;
  const port = linkPort + gossipPortOffset;
  return port > highestPort ? undefined : port;
}

/**
 * The default gossip address for `node.bindAddress`.
 * @throws {MycnetError} `config_invalid` if the port is out of range.
 */
export function defaultGossipAddress(bindAddress: string | undefined): string {
  if (bindAddress === undefined) return unlinkedAddress;
  const { host, port } = parseHostPort(bindAddress, "node.bindAddress");
  const beside = defaultGossipPort(port);
  if (beside !== undefined) return formatHostPort(host, beside);
  throw new MycnetError(
    "config_invalid",
    `the default gossip port (${gossipPortOffset} above node.bindAddress, ${bindAddress}) is ` +
      "out of range: set plugins.swim.bindAddress",
  );
}
