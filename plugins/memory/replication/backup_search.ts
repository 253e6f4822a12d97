/** Finds the nodes that can be a memory's backup. */
import { codeOf, type MemorySpec, type PeerInfo, textOf } from "../../../core/mod.ts";
import { linkedActor } from "../../shared/node/actors.ts";
import type { Acceptance } from "./control_messages.ts";
import type { ReplicationDependencies } from "./dependencies.ts";

/** How many candidates are asked concurrently. */
const askedAtOnce = 8;
/** How long after its latest request a node counts as a standby, in ms. */
const standbyMs = 2000;
/** How long after a lasting backup's departure no fleeting node replaces it, in ms. */
const lastingPriorityMs = 30_000;

/** A primary's ranking of the other nodes, and its requests to them. */
export class BackupSearch {
  /** The node that is asked first. */
  favourite: string | undefined;
  /** The node that is asked last, because it has just failed. */
  suspect: string | undefined;
  readonly #dependencies: ReplicationDependencies;
  readonly #spec: () => MemorySpec;
  readonly #signal: AbortSignal;
  /** When each standby last asked for the memory. */
  readonly #standbys = new Map<string, number>();
  /** Whether a node has a store, as of its last answer to an offer. */
  readonly #hasStore = new Map<string, boolean>();
  /** When a backup that is not fleeting last asked for a replacement. */
  #lastingDepartureMs = -Infinity;

  constructor(dependencies: ReplicationDependencies, spec: () => MemorySpec, signal: AbortSignal) {
    this.#dependencies = dependencies;
    this.#spec = spec;
    this.#signal = signal;
  }

  /** Notes that a program on a node waits to open the memory. */
  addStandby(node: string): void {
    for (const it of this.#standbys.keys()) {
      if (!this.isStandby(it)) this.#standbys.delete(it);
    }
    this.#standbys.set(node, this.#dependencies.host.now());
  }

  isStandby(node: string): boolean {
    return this.#dependencies.host.now() - (this.#standbys.get(node) ?? -Infinity) < standbyMs;
  }

  get hasStandby(): boolean {
    return this.#standbys.keys().some((it) => this.isStandby(it));
  }

  /** True if the memory is to be saved at a stop, but this node has no disk that outlives that. */
  get needsLastingBackup(): boolean {
    const { self, hasStore } = this.#dependencies;
    return (self.ephemeral === true || hasStore === false) && this.#spec().saveOnStop === true;
  }

  /** True if a stop of all nodes would lose the memory with this node as its backup. */
  isFleeting(node: string | undefined): boolean {
    if (node === undefined || !this.needsLastingBackup) return false;
    if (this.#hasStore.get(node) === false) return true;
    const { peers } = this.#dependencies;
    return (peers.link(node)?.peer ?? peers.get(node))?.ephemeral === true;
  }

  /** True if {@linkcode isFleeting} cannot tell before the node has answered an offer. */
  mustOfferFirst(node: string): boolean {
    return this.needsLastingBackup && !this.isFleeting(node) && !this.#hasStore.has(node);
  }

  /**
   * Notes that the backup asks for a replacement. If all nodes are stopping, an ephemeral one that
   * has yet to get its signal would take the only lasting copy with it.
   */
  noteDeparture(node: string): void {
    if (!this.isFleeting(node)) this.#lastingDepartureMs = this.#dependencies.host.now();
  }

  /** Returns why a node must not become the backup now, since a lasting one has just departed. */
  tooFleeting(node: string): string | undefined {
    const isRecent = this.#dependencies.host.now() - this.#lastingDepartureMs < lastingPriorityMs;
    const reason = "it is ephemeral or has no store, like the primary";
    return isRecent && this.isFleeting(node) ? reason : undefined;
  }

  /** Returns why a node's datacenter rules it out as the backup. */
  misplaced({ datacenter }: Pick<PeerInfo, "datacenter">): string | undefined {
    const { self, needsRemoteBackup } = this.#dependencies;
    if (!needsRemoteBackup?.()) return undefined;
    if (self.datacenter === undefined) return "minDatacenters is 2, but node.datacenter is not set";
    if (datacenter !== undefined && datacenter !== self.datacenter) return undefined;
    return `minDatacenters is 2, so the backup must be in a datacenter other than ${self.datacenter}`;
  }

  /** True if a node is known to run on this node's machine. Only a link tells that. */
  sharesMachine(node: string | undefined): boolean {
    const { self, peers } = this.#dependencies;
    if (node === undefined || self.machine === undefined) return false;
    return peers.get(node)?.machine === self.machine;
  }

  /** True if a node is known to run on another machine. */
  isOnOtherMachine(node: string | undefined): boolean {
    if (node === undefined || this.sharesMachine(node)) return false;
    return this.#dependencies.peers.get(node)?.machine !== undefined;
  }

  /** True if a node is known to be in this node's rack. */
  sharesRack(node: string | undefined): boolean {
    const { self, peers } = this.#dependencies;
    if (node === undefined || self.rack === undefined) return false;
    return peers.get(node)?.rack === self.rack;
  }

  /**
   * True if a node is less likely than `other` to be lost with this one: it is not fleeting, or is
   * known to be outside the machine or rack that `other` shares with this one.
   */
  isFurther(node: string | undefined, other: string | undefined): boolean {
    const isFleeting = this.isFleeting(node);
    if (node !== undefined && isFleeting !== this.isFleeting(other)) return !isFleeting;
    if (this.sharesMachine(other)) return this.isOnOtherMachine(node);
    if (node === undefined || this.sharesMachine(node) || this.sharesRack(node)) return false;
    return this.sharesRack(other) && this.#dependencies.peers.get(node)?.rack !== undefined;
  }

  /** The known full and worker nodes other than this one. */
  others(): PeerInfo[] {
    const { peers } = this.#dependencies;
    return peers.ids().flatMap((id) => peers.get(id) ?? []).filter((it) => it.type !== "hyphae");
  }

  /**
   * The backup candidates, best first: near enough to be fast, but unlikely to fail with this node.
   */
  candidates(): string[] {
    const { host, self } = this.#dependencies;
    const hasOtherMachine = this.others().some((it) => this.isOnOtherMachine(it.id));
    const flaws = (peer: PeerInfo) => [
      peer.id === this.suspect || peer.state === "suspect",
      peer.id !== this.favourite,
      this.isFleeting(peer.id),
      hasOtherMachine && this.sharesMachine(peer.id),
      this.sharesRack(peer.id),
      !this.isStandby(peer.id), // A standby would replace any other backup, with a second copy.
      peer.datacenter !== self.datacenter,
      peer.type !== "sclerotia",
    ];
    const rank = (peer: PeerInfo) => flaws(peer).reduce((sum, it) => 2 * sum + Number(it), 0);
    return this.others()
      .filter((peer) => this.misplaced(peer) === undefined)
      .map((peer) => ({ id: peer.id, rank: rank(peer) + host.random() }))
      .sort((a, b) => a.rank - b.rank)
      .map(({ id }) => id);
  }

  /** The nodes that could be the backup once `successor` is the primary. */
  candidatesOf(successor: string): string[] {
    const { peers, policy, needsRemoteBackup } = this.#dependencies;
    const datacenter = peers.get(successor)?.datacenter;
    return this.others()
      .filter((it) => it.id !== successor)
      .filter((it) => !policy.refusal(linkedActor(peers, it), "hold", this.#spec().name))
      .filter((it) => !needsRemoteBackup?.() || it.datacenter !== datacenter)
      .map((it) => it.id);
  }

  /**
   * Offers the memory to the nodes, and calls `use` with those that accept until it succeeds.
   * @param bytes the size for which a node must have room.
   * @returns why no node could be used, or undefined on success.
   */
  async offer(
    nodes: readonly string[],
    use?: (node: string) => Promise<void>,
    bytes: number = this.#spec().bytes,
  ): Promise<string | undefined> {
    const { name, kind } = this.#spec();
    const { ask, self } = this.#dependencies;
    const refusals: string[] = [];
    /** The nodes that were ranked before they turned out to be fleeting. They come last. */
    const postponed: string[] = [];
    for (let at = 0; at < nodes.length && !this.#signal.aborted; at += askedAtOnce) {
      const offers = nodes.slice(at, at + askedAtOnce).map((node) => {
        const offer = ask(node, { do: "offer", name, kind, bytes }, this.#signal);
        offer.catch(() => {}); // It may never be awaited.
        return { node, offer };
      });
      for (const { node, offer } of offers) {
        try {
          const acceptance = await offer as Acceptance;
          const wasFleeting = this.isFleeting(node);
          this.#hasStore.set(node, acceptance.hasStore);
          if (use !== undefined && !wasFleeting && this.isFleeting(node)) {
            postponed.push(node);
            continue;
          }
          await use?.(node);
          return undefined;
        } catch (error) {
          const lacksPlugin = codeOf(error) === "unhandled";
          refusals.push(
            `${node}: ${lacksPlugin ? 'the "replication" plugin is not running' : textOf(error)}`,
          );
        }
      }
    }
    if (postponed.length > 0) return await this.offer(postponed, use, bytes);
    return refusals.slice(0, 3).join("; ") || (this.misplaced(self) ?? "there is no other node");
  }
}
