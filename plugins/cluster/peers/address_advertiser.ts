/**
 * Decides which addresses this node advertises, for both links and gossip.
 *
 * A configured address, or the single address that a transport is bound to, is advertised as is. A
 * transport that listens on all interfaces advertises this machine's IP addresses, because its host
 * name may resolve only locally. They are ranked as follows:
 * - Addresses that more peers' links use come first. A peer cannot forge a link's local address.
 * - Among equals, private IPv4 comes first and IPv6 last.
 * - Behind NAT, only peers know the public address, and report it in their hellos. It is advertised
 *   last, where a wrong one costs others only a dial. It moves to the front once at least two
 *   nodes, and more than connect directly, have reached this node there.
 * - Client nodes are ignored: they are not trusted, and need not be on the cluster's network.
 * - Container bridges and loopback have the same address on every machine, and are advertised only
 *   if there is nothing else.
 *
 * Interfaces are polled every few seconds, and a change emits {@linkcode addressesChanged}.
 */
import { isIP } from "node:net";
import type { NodeDescription } from "@mycnet/protocols/identity";
import {
  addressesChanged,
  formatHostPort,
  type Host,
  hostOf,
  isWildcard,
  MycnetError,
  parseAddress,
  parseHostPort,
  textOf,
  type Timer,
  type Transport,
} from "../../../core/mod.ts";
import { lookUpName } from "../../shared/network/name_lookup.ts";

/** An address of this machine, as `Deno.networkInterfaces` gives it. */
export interface LocalAddress {
  /** The interface's name, e.g. `eth0`. */
  readonly name: string;
  readonly address: string;
}

/** The part of a link that reveals this node's addresses. */
interface ObservedLink {
  readonly direction: "dialled" | "accepted";
  readonly connection: { readonly localAddress: string };
  readonly peer: Pick<NodeDescription, "id" | "type">;
}

/** This node's end of a link. */
interface End {
  /** The local IP address of the link. */
  readonly here: string;
  /** This node's IP address as the peer sees it, if the peer reported one. */
  readonly there: string | undefined;
  readonly peer: string;
  /** True if the peer dialled this address; false if it is only the source address of a dial. */
  readonly reached: boolean;
  /** True for a link to a client. It shows only that this machine has the address `here`. */
  readonly client?: boolean;
}

interface AddressAdvertiserSetup {
  readonly host: Host;
  transports(): Iterable<Pick<Transport, "scheme" | "addresses" | "bound">>;
  /** This machine's current addresses. Read only if something listens on all interfaces. */
  interfaces(): readonly LocalAddress[];
  /** The configured addresses, which replace the detected ones: IPs, or `scheme://host:port`. */
  listed?(): readonly string[];
}

/** How often the interfaces are polled. */
const pollIntervalMs = 5000;
/** The maximum number of advertised IP addresses. Diallers try each in turn. */
const maxHosts = 4;
/** The bridge interfaces of container engines and hypervisors. */
const containerBridge =
  /^(docker|br-[0-9a-f]{12}$|podman|cni|flannel|cali|kube-|virbr|lxc|lxd|incus|vmnet|vboxnet|veth|hassio)/;
const loopback = /^(127\.|::1$)/;
/** Loopback, link-local addresses, and the wildcard of a QUIC link whose local address is unknown. */
const localOnly = /^(0\.0\.0\.0$|127\.|::1$|169\.254\.|fe[89ab])/i;
const privateV4 = /^(10\.|192\.168\.|172\.(1[6-9]|2\d|3[01])\.)/;

/** Determines the addresses that this node advertises for links and gossip. */
export class AddressAdvertiser implements Disposable {
  readonly #setup: AddressAdvertiserSetup;
  /** The local end of each link. */
  readonly #ends = new Map<ObservedLink, End>();
  #interfaces: readonly LocalAddress[] = [];
  #timer: Timer | undefined;
  #emitted = "";
  #unused = "";
  #ended = false;

  constructor(setup: AddressAdvertiserSetup) {
    this.#setup = setup;
  }

  /** See `Peers.addresses`. */
  get addresses(): readonly string[] {
    const found = new Set(this.#setup.listed?.().filter((it) => isIP(it) === 0));
    for (const { scheme, addresses, bound } of this.#setup.transports()) {
      for (const address of addresses) {
        const port = wildcardPort(parseAddress(address).target);
        if (port === undefined) found.add(address);
        else for (const it of this.#hosts()) found.add(`${scheme}://${formatHostPort(it, port)}`);
      }
      if (bound === undefined || addresses.length === 0) continue;
      // An advertiseAddress names only one of the networks.
      const served = this.#listedHosts().filter((it) =>
        isWildcard(bound.host) || it === bound.host
      );
      for (const it of served) found.add(`${scheme}://${formatHostPort(it, bound.port)}`);
    }
    this.#warnOfUnused(found);
    return [...found];
  }

  #listedHosts(): readonly string[] {
    return this.#setup.listed?.().filter((it) => isIP(it) !== 0) ?? [];
  }

  /** Names the listed IP addresses that no transport advertises, once for each change. */
  #warnOfUnused(advertised: ReadonlySet<string>): void {
    const listed = this.#listedHosts();
    if (listed.length === 0 || advertised.size === 0) return;
    const hosts = [...advertised].map((it) => plainHost(parseAddress(it).target));
    const unused = listed.filter((it) => !hosts.includes(it)).join(", ");
    if (unused === this.#unused) return;
    this.#unused = unused;
    if (unused === "") return;
    this.#setup.host.log.warn(
      "Some of plugins.peers.paths.addresses are not advertised, so links cannot fail over to them.",
      {
        addresses: unused,
        remedy: "Listen on all interfaces, with a bindAddress such as 0.0.0.0:7000.",
      },
    );
  }

  /** See `Peers.literalAddress`. */
  async literal(bound: string, advertised: string | undefined): Promise<string> {
    const at = parseHostPort(bound);
    if (advertised !== undefined) {
      const { host, port } = parseHostPort(advertised, "advertiseAddress");
      if (isWildcard(host)) {
        throw new MycnetError(
          "address_invalid",
          `advertiseAddress: "${advertised}" is a wildcard address; use one that other nodes ` +
            "can reach",
        );
      }
      const told = await this.#resolved(host, isWildcard(at.host));
      if (told !== undefined) return formatHostPort(told, port === 0 ? at.port : port);
    }
    const host = isWildcard(at.host) ? undefined : await this.#resolved(at.host, false);
    return formatHostPort(host ?? this.#hosts()[0]!, at.port);
  }

  /** Records a link that is up. `seen` is this node's `host:port` as the peer sees it. */
  linked(link: ObservedLink, seen: string | undefined): void {
    this.#ends.set(link, {
      here: plainHost(link.connection.localAddress),
      there: seen === undefined ? undefined : plainHost(seen),
      peer: link.peer.id,
      reached: link.direction === "accepted",
      client: link.peer.type === "hyphae",
    });
    this.#check();
  }

  unlinked(link: ObservedLink): void {
    if (this.#ends.delete(link)) this.#check();
  }

  /** Stops polling. */
  [Symbol.dispose](): void {
    this.#ended = true;
    this.#timer?.[Symbol.dispose]();
  }

  /**
   * Returns this machine's IP addresses, best first. Never empty. The first call starts the
   * polling.
   */
  #hosts(): readonly string[] {
    const listed = this.#listedHosts();
    if (listed.length > 0) return listed;
    if (this.#timer === undefined && !this.#ended) {
      this.#interfaces = this.#setup.interfaces();
      this.#timer = this.#setup.host.every(pollIntervalMs, () => this.#check());
      this.#emitted = this.#ranked().join(" ");
    }
    return this.#ranked();
  }

  #ranked(): readonly string[] {
    const ends = [...this.#ends.values()];
    // Without permission to read the interfaces, use the local addresses of the links.
    const known = this.#interfaces.length > 0
      ? this.#interfaces
      : ends.map(({ here }) => ({ name: "", address: here }));
    return rankedHosts(known, ends);
  }

  /** Emits `addressesChanged` if the ranked addresses have changed. */
  #check(): void {
    if (this.#timer === undefined || this.#ended) return;
    this.#interfaces = this.#setup.interfaces();
    const hosts = this.#ranked().join(" ");
    if (hosts === this.#emitted) return;
    this.#emitted = hosts;
    this.#setup.host.emit(addressesChanged, undefined);
  }

  /**
   * Resolves a host to an IP address. Returns undefined if it has none that can be advertised.
   * @param elsewhere True to skip loopback addresses, to which many machines map their own name.
   */
  async #resolved(host: string, elsewhere: boolean): Promise<string | undefined> {
    if (isIP(host) !== 0) return host;
    try {
      const found = await lookUpName(this.#setup.host, host, "ipv4first");
      return found.find((address) => !elsewhere || !loopback.test(address));
    } catch (error) {
      if (!elsewhere) throw unresolved(host, error);
    }
    return undefined;
  }
}

/** Returns the IP addresses to advertise, best first. Never empty. */
export function rankedHosts(
  interfaces: readonly LocalAddress[],
  ends: readonly End[] = [],
): readonly string[] {
  const usable = interfaces.filter(({ address }) => !localOnly.test(address));
  const own = usable.filter(({ name }) => !containerBridge.test(name));
  const hosts = new Set((own.length > 0 ? own : usable).map(({ address }) => address));
  const nodes = ends.filter((it) => it.client !== true);
  const peersBy = (wanted: (end: End) => boolean) =>
    new Set(nodes.filter(wanted).map((it) => it.peer)).size;
  const used = (host: string): number => peersBy(({ here }) => here === host);
  const kind = (host: string): number => host.includes(":") ? 2 : privateV4.test(host) ? 0 : 1;
  const sorted = [...hosts].sort((a, b) => used(b) - used(a) || kind(a) - kind(b))
    .slice(0, maxHosts);
  const machine = new Set(interfaces.map(({ address }) => address));
  const foreign = new Set(
    nodes.flatMap(({ there }) =>
      there === undefined || machine.has(there) || localOnly.test(there) ? [] : there
    ),
  );
  const reached = (host: string) => peersBy((end) => end.reached && end.there === host);
  const [best] = [...foreign].sort((a, b) => reached(b) - reached(a));
  const others = best === undefined ? [] : [best];
  const direct = peersBy(({ reached, here, there }) => reached && (there ?? here) === here);
  const all = best !== undefined && reached(best) >= 2 && reached(best) > direct
    ? [...others, ...sorted]
    : [...sorted, ...others];
  return all.length > 0 ? all : ["127.0.0.1"];
}

/** The host of `host:port`, without brackets. */
function plainHost(address: string): string {
  return hostOf(address).replace(/^\[|\]$/g, "");
}

/** Returns the port of a `host:port` whose host is a wildcard. */
function wildcardPort(target: string): number | undefined {
  const port = /^(?:0\.0\.0\.0|\[[0:]+\]|):(\d+)$/.exec(target)?.[1];
  return port === undefined ? undefined : Number(port);
}

function unresolved(host: string, error: unknown): MycnetError {
  return new MycnetError(
    "address_invalid",
    `${host} does not resolve to an IP address: ${textOf(error)}`,
    { cause: error },
  );
}
