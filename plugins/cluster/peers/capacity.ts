/**
 * Applies `node.maxConnections`.
 *
 * Waiting clients would take the links of a restarted voter, and the quorum would never return. So
 * a link between two core nodes, which are full nodes and hosts of data, is reserved: it is
 * always admitted, and an ordinary link drains in its place. Reserved links are bounded by
 * `maxPeers` and `linksPerPeer`.
 *
 * The further links of a pool only add throughput. They displace nothing, and are the first to go.
 */
import type { NodeDescription, NodeType } from "@mycnet/protocols/identity";
import { type Hello, offersExtension } from "@mycnet/protocols/negotiation";
import type { Link } from "./links/link.ts";
import { privateSlot } from "./links/receiver.ts";

/** The hello extension of a worker that hosts shards, or may hold regions. */
const hostExtension = "host";
/** The share of the limit from which health warns. The pool stops adding links below it. */
const warningShare = 0.9;

interface LinkCapacitySetup {
  readonly self: NodeDescription;
  readonly maxConnections: number;
  hostsData?(): boolean;
}

/** Counts the links that came up and are not closed yet, and decides which have room. */
export class LinkCapacity {
  readonly #setup: LinkCapacitySetup;
  readonly #reserved = new Set<Link>();
  /** The oldest first. */
  readonly #ordinary = new Set<Link>();

  constructor(setup: LinkCapacitySetup) {
    this.#setup = setup;
  }

  /** This node's hello extensions. */
  get extensions(): Hello["extensions"] {
    return this.#setup.self.type === "rhizomorph" && this.#isCore ? { [hostExtension]: "1" } : {};
  }

  /** True if a link with the sender of this hello is reserved. */
  isReserved(hello: Hello): boolean {
    return this.#isCore && isCore(hello.node.type, offersExtension(hello, hostExtension));
  }

  /** True if there is a reserved link to this node. */
  reservesFor(id: string): boolean {
    return this.#reserved.values().some((link) => link.peer.id === id);
  }

  /** True if the link is reserved, and fewer than `maxPeers` other nodes have reserved links. */
  reservesPeer(hello: Hello, maxPeers: number): boolean {
    if (!this.isReserved(hello)) return false;
    const others = new Set(this.#reserved.values().map(({ peer }) => peer.id));
    others.delete(hello.node.id);
    return others.size < maxPeers;
  }

  admits(hello: Hello): boolean {
    if (this.#size < this.#setup.maxConnections) return true;
    return this.isReserved(hello) && !this.#isFurther(hello.node.id, hello.slot);
  }

  /** True if a dial may find room. Only the peer's hello shows whether it is a core node. */
  mayDial(type: NodeType | undefined): boolean {
    return this.#size < this.#setup.maxConnections || this.#isCore && type !== "hyphae";
  }

  /** Counts a link that has come up. */
  add(link: Link, hello: Hello): void {
    if (this.isReserved(hello)) this.#reserved.add(link);
    else this.#ordinary.add(link);
  }

  /**
   * Drains one link if a new link has exceeded the limit. The new one may be ordinary too,
   * because many handshakes can be admitted before the first completes.
   */
  makeRoomFor(link: Link): void {
    const { maxConnections } = this.#setup;
    if (this.#size <= maxConnections) return;
    const ordinary = [...this.#ordinary].filter(isUp);
    const reserved = [...this.#reserved].filter(isUp);
    if (ordinary.length + reserved.length <= maxConnections) return;
    const further = reserved.findLast(({ peer, slot }) => this.#isFurther(peer.id, slot));
    const newestClient = ordinary.findLast(({ peer }) => peer.type === "hyphae");
    const surplus = this.#reserved.has(link) ? further ?? newestClient ?? ordinary.at(-1) : link;
    void surplus?.drain(`the limit of ${maxConnections} links is reached (node.maxConnections)`);
  }

  delete(link: Link): void {
    this.#reserved.delete(link);
    this.#ordinary.delete(link);
  }

  /** Returns the reason for degraded health, near the limit or at it. */
  warning(): string | undefined {
    const { maxConnections } = this.#setup;
    const threshold = Math.min(Math.ceil(warningShare * maxConnections), maxConnections - 1);
    if (this.#size < Math.max(1, threshold)) return undefined;
    return `${this.#size} of ${maxConnections} links are in use, and clients and workers are ` +
      "refused at the limit: raise node.maxConnections";
  }

  /** True for a slot of the pool other than the first, while the first has a working link. */
  #isFurther(id: string, slot: number): boolean {
    if (slot === 0 || slot === privateSlot) return false;
    return this.#reserved.values().some((it) => it.peer.id === id && it.slot === 0 && it.usable);
  }

  get #size(): number {
    return this.#reserved.size + this.#ordinary.size;
  }

  get #isCore(): boolean {
    return isCore(this.#setup.self.type, this.#setup.hostsData?.() === true);
  }
}

function isCore(type: NodeType, hostsData: boolean): boolean {
  return type === "sclerotia" || type === "rhizomorph" && hostsData;
}

function isUp({ state }: Link): boolean {
  return state === "up";
}
