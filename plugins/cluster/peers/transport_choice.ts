/**
 * Chooses the transport for the links to a peer.
 *
 * The first link takes any address that works, such as a seed's. Its hello carries the peer's
 * addresses and its `profiles.<pair>.transports`, from which both ends compute the same preference. If
 * a preferred transport is available, the end that dialled opens a link over it and drains the first
 * one. If that fails, as QUIC does where UDP is blocked, the first link stays, the fallback is logged,
 * and the preferred transport is retried with backoff. The same holds when a link over it stalls while
 * another transport reaches the same host: a faulty path may let handshakes pass and drop bursts of data.
 */
import type { NodeDescription } from "@mycnet/protocols/identity";
import { type Hello, overrideFor, type ProfileOverrides } from "@mycnet/protocols/negotiation";
import {
  backoffMs,
  codeOf,
  didYouMean,
  type Host,
  hostOf,
  parseAddress,
  textOf,
  type Transport,
} from "../../../core/mod.ts";
import type { Link } from "./links/link.ts";
import type { Peer } from "./peer.ts";

/** The preference where neither end sets one. Unlisted transports keep the address book's order. */
const defaultPreference: readonly string[] = ["quic"];
/** The waits between attempts at a preferred transport that failed, in ms. */
const retries = { initial: 30_000, cap: 600_000, least: 0.8 };

/** The transport preference and the retry state for one peer. */
interface PeerTransports {
  preference: readonly string[];
  /** Consecutive failures of the preferred transports while another one worked. */
  failures: number;
  /** Recent stalls. Unlike `failures`, a successful dial does not reset them. */
  stalls: number;
  retryAtMs: number;
  isSwitching: boolean;
}

export interface TransportChoiceSetup {
  readonly host: Pick<Host, "now" | "random" | "log">;
  readonly self: NodeDescription;
  readonly profiles: ProfileOverrides;
  transports(): Iterable<Transport>;
  /** The peer's addresses, in the address book's order. */
  addresses(peer: Peer): readonly string[];
  /** Dials one more link to the peer, at the first of the addresses that works. */
  dial(peer: Peer, addresses: readonly string[]): Promise<Link>;
}

/** Applies the negotiated transport preference to dials and to existing links. */
export class TransportChoice {
  readonly #setup: TransportChoiceSetup;
  readonly #peers = new WeakMap<Peer, PeerTransports>();

  constructor(setup: TransportChoiceSetup) {
    this.#setup = setup;
  }

  /**
   * Sorts addresses for dialling: host by host, and for each host the preferred transport first. The
   * fallback is then the second attempt, however many addresses the peer has.
   * @param peer undefined for a node that has not been linked yet.
   * @param type that node's type, if discovery has reported it.
   */
  order(
    addresses: readonly string[],
    peer: Peer | undefined,
    type: NodeDescription["type"] = "sclerotia",
  ): string[] {
    const known = peer && this.#peers.get(peer);
    const preference = known?.preference ?? this.#ownPreference(type) ?? defaultPreference;
    const isListed = (address: string) => preference.includes(parseAddress(address).scheme ?? "");
    if (!addresses.some(isListed)) return [...addresses];
    const isFailing = (known?.failures ?? 0) > 0 ||
      peer?.up.some((it) => !it.usable && this.#schemeOf(it) === preference[0]);
    const sign = isFailing ? -1 : 1;
    const hosts = addresses.map((it) => hostOf(parseAddress(it).target));
    const keyed = addresses.map((address, at) => ({
      address,
      host: hosts.indexOf(hosts[at]),
      rank: sign * rankIn(preference, parseAddress(address).scheme),
    }));
    return keyed.sort((a, b) => a.host - b.host || a.rank - b.rank).map((it) => it.address);
  }

  /** A link is up: takes the peer's preference from its hello, and switches transport if needed. */
  up(peer: Peer, hello: Hello): void {
    const { self } = this.#setup;
    const own = this.#ownPreference(hello.node.type);
    // A peer must not be able to downgrade this node to an unencrypted transport.
    const theirs = overrideFor(hello.profiles, self.type, hello.node.type).transports
      ?.filter((scheme) => scheme !== "tcp" || own?.includes(scheme));
    const preference = (self.id < peer.id ? own ?? theirs : theirs ?? own) ?? defaultPreference;
    const known = this.#peers.get(peer) ??
      { failures: 0, stalls: 0, retryAtMs: 0, isSwitching: false };
    this.#peers.set(peer, Object.assign(known, { preference }));
    this.check(peer);
  }

  /** Moves the links that this node dialled to a preferred transport, if one is due to be tried. */
  check(peer: Peer): void {
    const known = this.#peers.get(peer);
    if (known === undefined || known.isSwitching) return;
    if (this.#setup.host.now() < known.retryAtMs) return;
    for (const link of peer.up) {
      const better = this.#better(peer, link, known.preference);
      if (better.length === 0) continue;
      const stalled = this.#stalledBeside(peer, link, known.preference);
      if (stalled === undefined) void this.#switch(peer, link, better, known);
      else this.#stayOn(link, stalled, known);
      return;
    }
  }

  #ownPreference(type: NodeDescription["type"]): readonly string[] | undefined {
    return overrideFor(this.#setup.profiles, this.#setup.self.type, type).transports;
  }

  #schemeOf({ connection }: Link): string | undefined {
    return [...this.#setup.transports()].find(({ id }) => id === connection.transport)?.scheme;
  }

  /** Returns a link to the same host, over a preferred transport, that fails its health checks. */
  #stalledBeside(peer: Peer, link: Link, preference: readonly string[]): Link | undefined {
    if (!link.usable) return undefined;
    const rankOf = (it: Link) => rankIn(preference, this.#schemeOf(it));
    return peer.up.find((it) =>
      !it.usable && rankOf(it) < rankOf(link) &&
      hostOf(it.connection.remoteAddress) === hostOf(link.connection.remoteAddress)
    );
  }

  #stayOn({ peer, connection }: Link, stalled: Link, known: PeerTransports): void {
    const { host } = this.#setup;
    if (host.now() > known.retryAtMs + retries.cap) known.stalls = 0;
    known.retryAtMs = host.now() + backoffMs(retries, known.stalls++, host.random());
    if (known.failures++ > 0) return;
    host.log.warn(
      `The link over ${stalled.connection.transport} has stalled; using ${connection.transport}.`,
      { node: peer.id, remedy: "If this repeats, check firewalls and the MTU between the nodes." },
    );
  }

  /** The peer's addresses whose transport this node runs, and prefers to that of the link. */
  #better(peer: Peer, link: Link, preference: readonly string[]): string[] {
    if (link.direction !== "dialled" || link.connection.via !== undefined) return [];
    const running = [...this.#setup.transports()];
    const schemes = preference.slice(0, rankIn(preference, this.#schemeOf(link)))
      .filter((scheme) => running.some((it) => it.scheme === scheme));
    if (schemes.length === 0) return [];
    const addresses = this.#setup.addresses(peer);
    return schemes.flatMap((scheme) => addresses.filter((it) => it.startsWith(`${scheme}://`)));
  }

  async #switch(peer: Peer, link: Link, better: string[], known: PeerTransports): Promise<void> {
    const { host, dial } = this.#setup;
    known.isSwitching = true;
    try {
      const { transport } = (await dial(peer, better)).connection;
      host.log.info("Moved a link to the preferred transport.", { node: peer.id, transport });
      known.failures = 0;
      void link.goodbye("recycled", `replaced by a link over ${transport}`);
    } catch (error) {
      // If the fallback is gone too, the peer or this node stopped, which says nothing of transports.
      if (!link.usable || codeOf(error) === "closed") return;
      // The dialler logs refusals, and the address book outlives a transport that the peer has stopped.
      const prefix = `${parseAddress(better[0]).scheme}://`;
      const isBlocked = codeOf(error) !== "refused" &&
        peer.announced.some((it) => it.startsWith(prefix));
      if (known.failures === 0 && isBlocked) this.#warn(link, better, error);
      known.retryAtMs = host.now() + backoffMs(retries, known.failures++, host.random());
    } finally {
      known.isSwitching = false;
    }
    this.check(peer);
  }

  #warn({ peer, connection }: Link, addresses: readonly string[], error: unknown): void {
    const { scheme } = parseAddress(addresses[0]);
    const targets = addresses.map((it) => parseAddress(it).target).join(" or ");
    const port = `${scheme === "quic" ? "UDP" : "TCP"} to ${targets}`;
    this.#setup.host.log.warn(
      `Cannot reach the node over ${scheme}; using ${connection.transport}.`,
      {
        node: peer.id,
        reason: textOf(error),
        remedy:
          `Allow ${port}, or put ${connection.transport} first in the profile's \`transports\`.`,
      },
    );
  }
}

/** Warns of names in the profiles' `transports` that no running transport has. */
export function warnOfUnknownTransports(
  { host, profiles, transports }: Pick<TransportChoiceSetup, "host" | "profiles" | "transports">,
): void {
  const running = [...transports()].map(({ scheme }) => scheme);
  for (const [pair, override] of Object.entries(profiles)) {
    for (const name of override.transports?.filter((it) => !running.includes(it)) ?? []) {
      host.log.warn(
        `profiles.${pair}.transports: "${name}" is not running here, and is skipped${
          didYouMean(name, running)
        }`,
        { remedy: "Correct the name, or enable that plugin." },
      );
    }
  }
}

/** The position of a scheme in a preference. Unlisted ones come last. */
function rankIn(preference: readonly string[], scheme: string | undefined): number {
  const at = preference.indexOf(scheme ?? "");
  return at < 0 ? preference.length : at;
}
