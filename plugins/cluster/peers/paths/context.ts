/** What the path management needs from the rest of the peers plugin. */
import type { NodeDescription } from "@mycnet/protocols/identity";
import type { Connection, Host, NetworkFault, Transport } from "../../../../core/mod.ts";
import type { Link } from "../links/link.ts";
import type { Peer } from "../peer.ts";
import type { PathsConfig } from "./config.ts";

/** The proofs of a node's own authenticators, by authenticator id. */
export type Proofs = Readonly<Record<string, string>> | undefined;

/** The dependencies of path management. */
export interface PathsContext {
  readonly host: Host;
  readonly config: PathsConfig;
  /** The time limit for opening a path channel, in ms. */
  readonly timeoutMs: number;
  /** The limit of inbound path channels of all peers together. */
  readonly maxChannels: number;
  /** True for a peer whose channels are admitted beyond `maxChannels`. */
  isReserved(id: string): boolean;
  transports(): Iterable<Transport>;
  faults(): Iterable<NetworkFault>;
  /** Returns the IP addresses of this machine. */
  ownHosts(): readonly string[];
  /** Returns a peer's addresses, the preferred transport first. */
  addresses(id: string): readonly string[];
  /** Returns addresses that lead to a peer through relays. */
  detours(id: string): readonly string[];
  peer(id: string): Peer | undefined;
  /** Returns every link of this node. */
  links(): Iterable<Link>;
  /** Opens one more link to a peer, if its limits allow. */
  grow(peer: Peer): void;
  proofs(): Proofs;
  /** Applies removals and the authenticators to a new connection of a linked node. */
  refusal(node: NodeDescription, proofs: Proofs, connection: Connection): string | undefined;
}
