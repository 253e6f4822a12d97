/**
 * Keeps nodes that were apart for longer than tombstones last from bringing deleted values back.
 *
 * On a new link, each end says since when its table is continuous. A peer whose table has covered
 * the whole separation is a witness: a value that was once shared, and that the witness lacks, was
 * deleted. So where gossip would send such a value to a witness, the witness is asked about it
 * instead. Two sides that both kept running are each other's witnesses. After all nodes were off
 * there is no witness, and everything is kept.
 *
 * A new node takes over a peer's separation with its values, so that it does not carry them from
 * one side to the other unchecked.
 *
 * Values are dropped without a tombstone. Other holders find out by asking in their turn.
 */
import { encode } from "@mycnet/protocols/codec";
import type { NodeType } from "@mycnet/protocols/identity";
import type { HeldSpore, Spore, SporeRefusal } from "@mycnet/protocols/spore";
import { z } from "zod";
import {
  type Host,
  linkUp,
  type PeerLink,
  type Peers,
  sporeChanged,
  sporeRefused,
  type Spores,
} from "../../core/mod.ts";
import { tryDecodeAs } from "../shared/encoding/decoding.ts";
import { type Continuity, neverContinuous, outlivesWriter } from "./continuity.ts";
import { exchangeEnded } from "./first_exchange.ts";
import { FullNodeContact } from "./full_node_contact.ts";

/** How often changed values are confirmed as shared, in ms. */
const periodMs = 20_000;
const keysPerQuestion = 400;

const messageSchema = z.lazy(() => {
  const keys = z.array(z.string()).max(keysPerQuestion).optional();
  const shared = z.object({ reachedAllAt: z.number(), sharedBefore: z.number() }).optional();
  return z.object({ since: z.number(), shared, check: keys, present: keys, absent: keys });
});
type Message = z.infer<typeof messageSchema>;
/** Every full node had a table's values from before `sharedBefore` at `reachedAllAt`. */
type Shared = NonNullable<Message["shared"]>;

/** A node that has found no values on its disk is `filling` until it has those of a peer. */
type Phase = "loading" | "filling" | "filled";

/** What is known about the table at the other end of a link. */
interface PeerTable {
  /** Since when it is continuous. */
  since?: number;
  /** Which of its values every full node has had. */
  shared?: Shared;
  /** The `sharedBefore` that this node has last sent to it. */
  sentSharedBefore?: number;
  /** Until its node knows this node's `since`, it may withhold values without asking. */
  greeting: "pending" | "delivered";
  /** The keys of the next question. */
  readonly unasked: Set<string>;
  /** The keys that it has confirmed. Each may be sent once. */
  readonly present: Set<string>;
}

interface Dependencies {
  readonly host: Host;
  /** This node's id. */
  readonly self: string;
  readonly type: NodeType;
  readonly spores: Spores;
  readonly continuity: Continuity;
  readonly peers: Peers;
  /** Returns the links to peers that gossip. */
  links(): readonly PeerLink[];
  send(link: PeerLink, body: Uint8Array): void;
  /** Extends the tombstones that are still to be delivered, before they can pass for delivered. */
  renew(): void;
  /** Resolves once a peer has received every spore that it lacked. */
  synchronize(link: PeerLink, signal?: AbortSignal): Promise<void>;
}

/** False for a peer that is new itself. */
function hasShared(shared: Shared | undefined): shared is Shared {
  return shared !== undefined && shared.sharedBefore > 0;
}

/** Keeps a node's {@linkcode Continuity} current, and checks its old values with a witness. */
export class MissedDeletions implements Disposable {
  readonly #dependencies: Dependencies;
  readonly #owned = new DisposableStack();
  readonly #tables = new WeakMap<PeerLink, PeerTable>();
  readonly #contact: FullNodeContact;
  /** The values that no peer is known to have, by key. */
  readonly #unshared = new Map<string, Spore>();
  /** The wall-clock time at which the last complete delivery began. */
  #deliveredAt = 0;
  #phase: Phase = "loading";
  /** An `incomplete` table lacks a value for another reason than its deletion. */
  #coverage: "complete" | "incomplete" = "complete";
  /** The link whose gossip is being merged. */
  #sender: PeerLink | undefined;
  /** The `reachedAllAt` that a filling node has taken from a peer. */
  #adoptedAt = Infinity;
  /** When the oldest value was written that its sender had not shared. */
  #oldestUnsharedAt = Infinity;

  constructor(dependencies: Dependencies) {
    this.#dependencies = dependencies;
    const { host, spores, peers } = dependencies;
    this.#contact = new FullNodeContact(dependencies);
    this.#owned.use(host.on(linkUp, (link) => this.greet(link)));
    this.#owned.use(host.on(exchangeEnded, ({ link, isComplete }) => {
      if (isComplete) this.#inherit(link);
    }));
    this.#owned.use(host.on(sporeChanged, ({ held, gone }) => {
      if (gone) this.#unshared.delete(held.spore.key);
      else this.#noteArrival(held);
    }));
    this.#owned.use(host.on(sporeRefused, (refusal) => this.#noteRefusal(refusal)));
    this.#owned.use(host.every(periodMs, () => void spores.loaded.then(() => this.#tick())));
    for (const { spore } of spores.table.tier("latent").values()) this.#noteUnshared(spore);
    void spores.loaded.then(() => {
      this.#phase = this.#unshared.size === 0 ? "filling" : "filled";
      for (const link of peers.links()) this.#adoptShared(link);
    });
    for (const link of peers.links()) this.greet(link);
  }

  /** Returns the values that no peer is known to have. */
  unshared(): Spore[] {
    return [...this.#unshared.values()];
  }

  /** Gives a peer all values, and notes that. @throws if the link fails. */
  async share(link: PeerLink, signal?: AbortSignal): Promise<void> {
    const { host, continuity, synchronize } = this.#dependencies;
    const startedAt = host.wallTime();
    const sent = this.unshared();
    await synchronize(link, signal);
    if (!this.#countsAsCluster(link)) return;
    for (const it of sent) if (this.#unshared.get(it.key) === it) this.#unshared.delete(it.key);
    this.#deliveredAt = startedAt;
    const undelivered = this.unshared().map((it) => it.clock / 1000);
    continuity.change({ deliveredAt: undelivered.reduce((a, b) => Math.min(a, b), startedAt) });
    if (this.#phase === "filling") this.#phase = "filled";
    this.#confirmDelivered();
  }

  /** True if a spore must not be sent on a link yet. A witness is then asked about it. */
  withholds(spore: Spore, link: PeerLink): boolean {
    const { continuity } = this.#dependencies;
    this.#updateShared(spore, link);
    if (!continuity.mayBeDeleted(spore)) return false;
    const { since, present, unasked } = this.#tableAt(link);
    if (since === undefined) return true;
    if (!continuity.isWitness(since)) return false;
    if (present.has(spore.key)) {
      present.delete(spore.key);
      return false;
    }
    if (unasked.size === 0) queueMicrotask(() => this.#ask(link));
    unasked.add(spore.key);
    return true;
  }

  /** Runs `merge`, and takes the values that it stores as sent over `link`. */
  receiveFrom(link: PeerLink, merge: () => void): void {
    this.#sender = link;
    try {
      merge();
    } finally {
      this.#sender = undefined;
    }
  }

  /** Tells a peer since when this table is continuous. */
  greet(link: PeerLink): void {
    const { continuity, spores, synchronize } = this.#dependencies;
    const isLate = this.#phase === "loading";
    continuity.check(false);
    spores.loaded.then(async () => {
      continuity.check(this.#countsAsCluster(link));
      this.#sendShared(link);
      // Until now, the peer may have withheld values.
      if (isLate) await synchronize(link);
      this.#tableAt(link).greeting = "delivered";
      if (isLate) this.#inherit(link);
    }).catch(() => {}); // The next link greets again.
  }

  handleMessage(link: PeerLink, body: Uint8Array): void {
    const message = tryDecodeAs(messageSchema, body);
    if (message === undefined) return;
    const table = this.#tableAt(link);
    table.since = message.since;
    table.shared = message.shared ?? table.shared;
    this.#adoptShared(link);
    // Only a table that was read from disk may say what it lacks.
    void this.#dependencies.spores.loaded.then(() => {
      if (message.check !== undefined) this.#answer(link, message.check);
      else this.#takeAnswer(link, message);
    });
  }

  [Symbol.dispose](): void {
    this.#owned.dispose();
  }

  #tableAt(link: PeerLink): PeerTable {
    return this.#tables.getOrInsertComputed(
      link,
      () => ({ greeting: "pending", unasked: new Set(), present: new Set() }),
    );
  }

  #shared(): Shared {
    const { leftAt, reachedAllAt, sharedBefore, sharedWhenLeft } =
      this.#dependencies.continuity.times;
    return leftAt === null
      ? { reachedAllAt, sharedBefore }
      : { reachedAllAt: leftAt, sharedBefore: sharedWhenLeft };
  }

  #sendShared(link: PeerLink): void {
    const shared = this.#shared();
    this.#tableAt(link).sentSharedBefore = shared.sharedBefore;
    this.#send(link, { shared });
  }

  /** Makes sure that a peer knows whether a value was shared before it receives that value. */
  #updateShared(spore: Spore, link: PeerLink): void {
    if (!outlivesWriter(spore)) return;
    const { sentSharedBefore } = this.#tableAt(link);
    if (sentSharedBefore === undefined) return;
    const writtenAt = spore.clock / 1000;
    const isShared = writtenAt < this.#shared().sharedBefore;
    const passesForShared = writtenAt < sentSharedBefore;
    if (isShared !== passesForShared) this.#sendShared(link);
  }

  /** A new node's values are its peers', and so is the earliest separation of any of them. */
  #adoptShared(link: PeerLink): void {
    const { continuity } = this.#dependencies;
    const { shared } = this.#tableAt(link);
    if (this.#phase !== "filling" || link.peer.type === "hyphae" || !hasShared(shared)) return;
    const { reachedAllAt } = shared;
    if (reachedAllAt >= this.#adoptedAt) return;
    this.#adoptedAt = reachedAllAt;
    const sharedBefore = Math.min(shared.sharedBefore, this.#oldestUnsharedAt);
    continuity.change({ reachedAllAt, sharedBefore });
    continuity.check(false);
  }

  #send(link: PeerLink, fields: Partial<Message>): void {
    const { continuity, send } = this.#dependencies;
    const since = this.#coverage === "incomplete"
      ? neverContinuous
      : continuity.times.continuousSince;
    send(link, encode({ since, ...fields }));
  }

  #ask(link: PeerLink): void {
    const { unasked } = this.#tableAt(link);
    const keys = [...unasked];
    unasked.clear();
    for (let at = 0; at < keys.length; at += keysPerQuestion) {
      this.#send(link, { check: keys.slice(at, at + keysPerQuestion) });
    }
  }

  #answer(link: PeerLink, keys: readonly string[]): void {
    const held = this.#dependencies.spores.table.tier("latent");
    this.#send(link, Object.groupBy(keys, (key) => held.has(key) ? "present" : "absent"));
  }

  /** Drops what a witness lacks. The next comparison sends what it has in an older version. */
  #takeAnswer(link: PeerLink, { since, present = [], absent = [] }: Message): void {
    const { host, spores: { table }, continuity } = this.#dependencies;
    if (!continuity.isWitness(since)) return;
    const held = table.tier("latent");
    const mayBeDeleted = (key: string) =>
      held.has(key) && continuity.mayBeDeleted(held.get(key)!.spore);
    for (const key of present.filter(mayBeDeleted)) this.#tableAt(link).present.add(key);
    const deleted = absent.filter(mayBeDeleted);
    // A client's word is not enough to drop values.
    if (deleted.length === 0 || link.peer.type === "hyphae") return;
    for (const key of deleted) table.drop("latent", key);
    const fields = { witness: link.peer.id, deleted: deleted.length };
    host.log.info("Dropped latent values that were deleted during a long absence.", fields);
  }

  /** A table that has all of a peer's spores can stand in for it as a witness. */
  #inherit(link: PeerLink): void {
    const { continuity, peers } = this.#dependencies;
    const { since = Infinity, shared, greeting } = this.#tableAt(link);
    if (link.peer.type === "hyphae" || greeting === "pending") return;
    if (hasShared(shared)) this.#phase = "filled";
    if (this.#coverage === "incomplete" || since >= continuity.times.continuousSince) return;
    continuity.change({ continuousSince: since });
    for (const it of peers.links()) this.#send(it, {});
  }

  /** A full node that has been cut off since a write lacks the value, and may become a witness. */
  #confirmDelivered(): void {
    const { continuity } = this.#dependencies;
    const reachedAllAt = this.#contact.completeRound();
    if (reachedAllAt === undefined || continuity.isLongAgo(reachedAllAt)) return;
    continuity.noteReachedAll(reachedAllAt);
    let before = Math.min(this.#deliveredAt, reachedAllAt);
    for (const spore of this.#unshared.values()) before = Math.min(before, spore.clock / 1000);
    continuity.noteShared(before);
  }

  /** An old value may be on its first way into the cluster, and reach only one side of a cut. */
  #noteArrival({ spore, replaced }: HeldSpore): void {
    const { continuity } = this.#dependencies;
    this.#noteUnshared(spore);
    const isValue = outlivesWriter(spore) && spore.body.length > 0;
    if (this.#phase === "loading" || !isValue || replaced?.clock === spore.clock) return;
    const writtenAt = spore.clock / 1000;
    if (this.#senderHasShared(writtenAt)) return;
    this.#oldestUnsharedAt = Math.min(this.#oldestUnsharedAt, writtenAt);
    if (writtenAt >= continuity.times.sharedBefore) return;
    continuity.noteWritten(spore);
    this.#contact.startRound();
  }

  /** True if the arriving value, written at that time, is known to be no late write. */
  #senderHasShared(writtenAt: number): boolean {
    const shared = this.#sender && this.#tableAt(this.#sender).shared;
    if (shared === undefined || writtenAt >= shared.sharedBefore) return false;
    // What was shared only recently may have missed a witness of this node's own separation.
    return this.#phase === "filling" ||
      this.#dependencies.continuity.isLongAgo(shared.reachedAllAt);
  }

  #noteRefusal({ key, check, isFault }: SporeRefusal): void {
    const { host, continuity } = this.#dependencies;
    if (this.#coverage === "incomplete") return;
    if (!key.startsWith("store/") || isFault || check === "temporal") return;
    this.#coverage = "incomplete";
    continuity.change({ continuousSince: host.wallTime() });
  }

  #noteUnshared(spore: Spore): void {
    if (outlivesWriter(spore)) this.#unshared.set(spore.key, spore);
  }

  /** Two workers that only reach each other are both away. */
  #countsAsCluster({ peer }: PeerLink): boolean {
    return this.#dependencies.type === "sclerotia"
      ? peer.type !== "hyphae"
      : peer.type === "sclerotia";
  }

  #tick(): void {
    const { host, type, continuity } = this.#dependencies;
    this.#dependencies.renew();
    const links = this.#dependencies.links().filter((it) => this.#countsAsCluster(it));
    continuity.check(type === "sclerotia" || links.length > 0);
    if (links.length === 0 && type !== "sclerotia") return;
    if (links.length === 0 || this.#unshared.size === 0) return this.#confirmDelivered();
    const link = links[Math.floor(host.random() * links.length)];
    this.share(link).catch(() => {}); // The next tick tries again.
  }
}
