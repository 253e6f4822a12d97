/** Follows which full nodes and workers a guaranteed broadcast must wait for. */
import type { NodeDescription } from "@mycnet/protocols/identity";
import {
  type Host,
  linkDown,
  linkUp,
  type MemberEvent,
  memberEvent,
  memberState,
  type MemberStates,
  peerDown,
  type Peers,
  textOf,
} from "../../../../core/mod.ts";
import { ephemeralTag } from "../../../shared/node/joining.ts";
import { EphemeralNodes } from "./ephemeral_nodes.ts";
import { ServerRecords } from "./server_records.ts";
import type { DeliveryStore } from "./store.ts";

interface BroadcastRecipientsSetup {
  readonly host: Host;
  readonly peers: Peers;
  readonly self: Pick<NodeDescription, "id"> & Partial<Pick<NodeDescription, "type">>;
  readonly states: Iterable<MemberStates>;
  /** Opens the database if it can, and then calls {@linkcode BroadcastRecipients.load}. */
  openStore(): void;
}

/** Keeps the records of servers and of ephemeral nodes in step with links and gossip. */
export class BroadcastRecipients implements Disposable {
  readonly ephemeral: EphemeralNodes;
  readonly #setup: BroadcastRecipientsSetup;
  readonly #listening = new DisposableStack();
  #records: ServerRecords | undefined;

  constructor(setup: BroadcastRecipientsSetup) {
    const { host, peers, states } = setup;
    this.#setup = setup;
    this.ephemeral = new EphemeralNodes(host, (id) => {
      const state = memberState(states, id);
      return peers.link(id) !== undefined || state === "alive" || state === "suspect";
    });
    const listening = this.#listening;
    listening.use(host.on(linkUp, ({ peer }) => this.#notePresence(peer.id, peer)));
    listening.use(host.on(linkDown, ({ link: { peer } }) => {
      if (peer.type !== "hyphae") this.#noteLastContact(peer.id);
    }));
    listening.use(host.on(peerDown, ({ peer, stillRuns }) => {
      if (!stillRuns) this.#noteAbsence(peer.id, peer.type);
    }));
    listening.use(host.on(memberEvent, (event) => this.#memberChanged(event)));
  }

  /** Reads the records, and keeps them from now on. */
  load(store: DeliveryStore): void {
    this.#records = new ServerRecords(store);
    for (const node of this.#records.ephemeral) this.ephemeral.add(node);
  }

  /** See `DeliveryWithRecords.hasDeparted`. */
  hasDeparted(node: string): boolean {
    return this.ephemeral.isGone(node) || (this.#records?.hasLeft(node) ?? false);
  }

  /** See `DeliveryWithRecords.rememberServers`. */
  remember(nodes: Iterable<string>, ephemeral: ReadonlySet<string>): Iterable<string> {
    this.#setup.openStore();
    for (const node of nodes) {
      if (ephemeral.has(node)) this.ephemeral.add(node);
      this.#addSighting(node);
    }
    return [...this.#records?.seen ?? [], ...this.#records?.ephemeral ?? []];
  }

  forget(node: string): void {
    this.#record((it) => it.forget(node));
  }

  /**
   * Expires the records. Call it about once a minute.
   * @param isUnreachable true if messages wait for a link to a node.
   */
  review(maxAgeMs: number, isUnreachable: (node: string) => boolean): void {
    const { peers, self, states } = this.#setup;
    // A worker without any link is more likely to be cut off than to be the last node.
    const isCutOff = self.type !== "sclerotia" && peers.links().length === 0;
    for (const node of this.ephemeral.ids) {
      const state = memberState(states, node);
      if (this.ephemeral.isGone(node) && !isUnreachable(node)) this.forget(node);
      else if (isCutOff) this.ephemeral.clearAbsence(node);
      else if (state === "dead" || state === "left" || isUnreachable(node)) {
        this.ephemeral.markAbsent(node);
      }
    }
    this.#record((it) => it.expire(maxAgeMs));
  }

  [Symbol.dispose](): void {
    this.#listening.dispose();
    this.#records = undefined;
  }

  #memberChanged({ type, member: { id, node, tags } }: MemberEvent): void {
    if (node === undefined || id === this.#setup.self.id) return;
    const ephemeral = ephemeralTag in tags;
    if (type === "joined" || type === "recovered") {
      this.#notePresence(id, { type: node.type, ephemeral });
    } else if (type === "left" || type === "failed") {
      if (ephemeral) this.ephemeral.add(id);
      this.#noteAbsence(id, node.type);
      this.#noteLastContact(id);
    }
  }

  #notePresence(id: string, node: { type: NodeDescription["type"]; ephemeral?: boolean }): void {
    if (node.type === "hyphae") return;
    if (node.ephemeral) this.ephemeral.add(id);
    else this.ephemeral.delete(id);
    this.ephemeral.clearAbsence(id);
    // Nothing else on disk names a worker for long. Workers are too many to record each other.
    if (node.type === "rhizomorph" && this.#setup.self.type === "sclerotia") {
      this.#setup.openStore();
    }
    this.#record((it) => it.addReturn(id));
    this.#addSighting(id);
  }

  #noteAbsence(id: string, type: NodeDescription["type"]): void {
    const { peers, self, openStore } = this.#setup;
    this.ephemeral.markAbsent(id);
    if (type !== "rhizomorph" || self.type === "hyphae" || peers.hasLeft?.(id)) return;
    if (this.ephemeral.has(id)) return;
    openStore();
    if (!this.hasDeparted(id)) this.#addSighting(id);
  }

  /** Records that a server has left for good, or else that it was a member until now. */
  #noteLastContact(id: string): void {
    if (this.#setup.peers.hasLeft?.(id)) {
      this.#setup.openStore();
      this.#record((it) => it.addDeparture(id));
    } else this.#record((it) => it.renewSighting(id));
  }

  #addSighting(id: string): void {
    this.#record((it) => this.ephemeral.has(id) ? it.addEphemeral(id) : it.addSighting(id));
  }

  /** Changes the records, if the database is open. */
  #record(change: (records: ServerRecords) => void): void {
    if (this.#records === undefined) return;
    try {
      change(this.#records);
    } catch (error) {
      const fields = { error: textOf(error) };
      this.#setup.host.log.error("Failed to record which nodes get guaranteed broadcasts", fields);
    }
  }
}
