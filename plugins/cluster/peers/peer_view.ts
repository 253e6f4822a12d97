/**
 * A read-only view of the known nodes, which combines the peer table, address hints and membership.
 */
import type { HealthStatistics, NodeState, PeerInfo } from "../../../core/mod.ts";
import { isRemovedId, lastNamesOf } from "../../shared/certificates/last_names.ts";
import type { AddressBook } from "./book.ts";
import type { NodePeersSetup } from "./config.ts";
import type { Paths } from "./paths/paths.ts";
import { type Peer, unseenPeer } from "./peer.ts";
import type { PeerTable } from "./table.ts";

/** Describes the peers, and the nodes that are known only from a hint. Excludes this node. */
export class PeerView {
  readonly #setup: NodePeersSetup;
  readonly #table: PeerTable;
  readonly #book: AddressBook;
  readonly #paths: Paths;

  constructor(setup: NodePeersSetup, table: PeerTable, book: AddressBook, paths: Paths) {
    this.#setup = setup;
    this.#table = table;
    this.#book = book;
    this.#paths = paths;
  }

  list(): readonly PeerInfo[] {
    const infos = [...this.#table.peers].map((peer) => this.#info(peer.id)!);
    const seen = new Set(infos.map(({ id }) => id));
    for (const { id } of this.#book.hints) {
      if (id === undefined || seen.has(id) || id === this.#setup.self.id) continue;
      seen.add(id);
      infos.push(this.#unseen(id));
    }
    return infos;
  }

  ids(): readonly string[] {
    const { self, stateOf } = this.#setup;
    const isThere = (state: NodeState) => state !== "dead" && state !== "left";
    const ids: string[] = [];
    for (const peer of this.#table.peers) {
      const { id, state } = peer;
      if (peer.pick() !== undefined || isThere(stateOf?.(id) ?? state)) ids.push(id);
    }
    const hinted = new Set<string>();
    for (const { id } of this.#book.hints) if (id !== undefined) hinted.add(id);
    for (const id of hinted) {
      if (id === self.id || this.#table.get(id) !== undefined) continue;
      if (isThere(stateOf?.(id) ?? "joining")) ids.push(id);
    }
    return ids;
  }

  get(id: string): PeerInfo | undefined {
    return this.#info(id) ??
      (this.#book.hinted(id) && id !== this.#setup.self.id ? this.#unseen(id) : undefined);
  }

  /** True if a node has said that it leaves for good, or an operator has said so for it. */
  hasLeft(id: string): boolean {
    const peer = this.#table.get(id);
    if (peer?.pick() !== undefined) return false;
    // A node that stops says goodbye on its links. One that was forced to leave has not.
    const wasForced = peer?.state === "dead" && this.#setup.stateOf?.(id) === "left";
    return peer?.hasLeft === true || wasForced || this.isRemoved(id);
  }

  /** True if a node was removed, and no later one is known to have its id. */
  isRemoved(id: string): boolean {
    const { removals, lastNames = [] } = this.#setup;
    return removals !== undefined && isRemovedId(removals, lastNames, id);
  }

  #info(id: string): PeerInfo | undefined {
    const peer = this.#table.get(id);
    if (peer === undefined) return undefined;
    const { host } = this.#setup;
    const addresses = this.#book.addressesOf(id, peer.announced);
    const phiOf = () => this.#setup.phi?.(id);
    const info = this.#withTags(
      peer.info(addresses, host.wallTime() - host.now(), this.#stateOf(id), phiOf),
    );
    const paths = this.#paths.info(id);
    return paths === undefined ? info : { ...info, paths };
  }

  /** Only a full node also parses the certificates of nodes that it has never linked to. */
  #withTags(info: PeerInfo): PeerInfo {
    const { self, lastNames = [] } = this.#setup;
    const linked = this.#table.get(info.id)?.name;
    const name = self.type === "sclerotia" ? linked ?? lastNamesOf(lastNames, info.id)[0] : linked;
    const certificateTags = name?.tags ?? {};
    return Object.keys(certificateTags).length === 0 ? info : { ...info, certificateTags };
  }

  vitals(peer: Peer): HealthStatistics {
    return peer.vitals(this.#stateOf(peer.id) ?? peer.state, () => this.#setup.phi?.(peer.id));
  }

  /**
   * Returns a node's state according to membership. A removed node that is dead or unknown counts
   * as `left`.
   */
  #stateOf(id: string): NodeState | undefined {
    const state = this.#setup.stateOf?.(id);
    const isGone = state === undefined || state === "dead";
    return isGone && this.isRemoved(id) ? "left" : state;
  }

  #unseen(id: string): PeerInfo {
    const { self: { cluster } } = this.#setup;
    const addresses = this.#book.addressesOf(id, []);
    const state = this.#stateOf(id);
    const info = this.#withTags(unseenPeer(id, cluster, addresses, this.#book.aboutOf(id), state));
    // Without gossip, nothing speaks against a node that this one has had no reason to dial.
    return state === undefined && this.#book.isUntried(id) ? { ...info, health: "healthy" } : info;
  }
}
