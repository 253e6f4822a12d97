/**
 * Keeps a node that was away for longer than tombstones last from bringing deleted values back.
 *
 * On a new link, each end says since when its table is continuous. A peer whose table has covered
 * the whole absence is a witness: a value that was once shared, and that the witness lacks, was
 * deleted. So such values are withheld from a witness until it has been asked about them. After all
 * nodes were off there is no witness, and everything is kept.
 *
 * Values are dropped without a tombstone, so a wrong answer deletes nothing from other nodes.
 */
import { encode } from "@mycnet/protocols/codec";
import type { NodeType } from "@mycnet/protocols/identity";
import type { Spore } from "@mycnet/protocols/spore";
import { z } from "zod";
import {
  type Host,
  linkUp,
  type PeerLink,
  type Peers,
  sporeChanged,
  type Spores,
} from "../../core/mod.ts";
import { tryDecodeAs } from "../shared/encoding/decoding.ts";
import type { PingedLink } from "../shared/network/pinged_link.ts";
import { type Continuity, outlivesWriter } from "./continuity.ts";
import { exchangeEnded } from "./first_exchange.ts";

/** The first release that says since when it is continuous. */
const firstRelease = 7;
/** How often changed values are confirmed as shared, and an unanswered question is repeated, in ms. */
const periodMs = 20_000;
const keysPerQuestion = 400;
/** How long other nodes may take to notice that a node is cut off, in ms. */
const detectionMs = 30_000;

const messageSchema = z.lazy(() => {
  const keys = z.array(z.string()).max(keysPerQuestion).optional();
  return z.object({ since: z.number(), check: keys, present: keys, absent: keys });
});
type Message = z.infer<typeof messageSchema>;

interface Dependencies {
  readonly host: Host;
  /** This node's id. */
  readonly self: string;
  readonly type: NodeType;
  readonly spores: Spores;
  readonly continuity: Continuity;
  readonly peers: Peers;
  send(link: PeerLink, body: Uint8Array): void;
  /** Resolves once a peer has received every spore that it lacked. */
  synchronize(link: PeerLink, signal?: AbortSignal): Promise<void>;
}

/** Keeps a node's {@linkcode Continuity} current, and checks its old values with a witness. */
export class MissedDeletions implements Disposable {
  readonly #dependencies: Dependencies;
  readonly #owned = new DisposableStack();
  /** Since when each peer's table is continuous. */
  readonly #since = new WeakMap<PeerLink, number>();
  /** The keys that no witness has answered for, once the first has been asked. */
  #unchecked: Set<string> | undefined;
  /** The values that no peer is known to have, by key. */
  readonly #unshared = new Map<string, Spore>();
  /** The wall-clock time at which the last complete delivery began. */
  #deliveredAt = 0;
  #dropped = 0;

  constructor(dependencies: Dependencies) {
    this.#dependencies = dependencies;
    const { host, spores, peers } = dependencies;
    this.#owned.use(host.on(linkUp, (link) => this.#greet(link)));
    this.#owned.use(host.on(exchangeEnded, ({ link, isComplete }) => {
      if (isComplete) this.#inherit(link);
    }));
    this.#owned.use(host.on(sporeChanged, ({ held: { spore }, gone }) => {
      if (gone) this.#unshared.delete(spore.key);
      else this.#noteUnshared(spore);
    }));
    this.#owned.use(host.every(periodMs, () => void spores.loaded.then(() => this.#tick())));
    for (const { spore } of spores.table.tier("latent").values()) this.#noteUnshared(spore);
    for (const link of peers.links()) this.#greet(link);
  }

  /** Returns the values that no peer is known to have. */
  unshared(): Spore[] {
    return [...this.#unshared.values()];
  }

  /** Gives a peer all values, and notes that. @throws if the link fails. */
  async share(link: PeerLink, signal?: AbortSignal): Promise<void> {
    const { host, synchronize } = this.#dependencies;
    const startedAt = host.wallTime();
    const sent = this.unshared();
    await synchronize(link, signal);
    if (!this.#countsAsCluster(link)) return;
    for (const it of sent) if (this.#unshared.get(it.key) === it) this.#unshared.delete(it.key);
    this.#deliveredAt = startedAt;
    this.#confirmDelivered();
  }

  /** True if a spore must not be sent on a link yet. */
  withholds(spore: Spore, link: PeerLink): boolean {
    const { continuity, peers } = this.#dependencies;
    if (!continuity.mayBeDeleted(spore)) return false;
    const since = this.#since.get(link);
    if (since !== undefined) return continuity.isWitness(since);
    return (peers.get(link.peer.id)?.release ?? firstRelease) >= firstRelease;
  }

  handleMessage(link: PeerLink, body: Uint8Array): void {
    const message = tryDecodeAs(messageSchema, body);
    if (message === undefined) return;
    this.#since.set(link, message.since);
    // Only a table that was read from disk may say what it lacks.
    void this.#dependencies.spores.loaded.then(() => {
      if (message.check !== undefined) this.#answer(link, message.check);
      else if (this.#mayAsk(link)) this.#takeAnswer(link, message);
    });
  }

  [Symbol.dispose](): void {
    this.#owned.dispose();
  }

  #greet(link: PeerLink): void {
    const { continuity, spores } = this.#dependencies;
    continuity.check(false);
    void spores.loaded.then(() => {
      continuity.check(this.#countsAsCluster(link));
      this.#send(link, {});
    });
  }

  #send(link: PeerLink, fields: Partial<Message>): void {
    const { continuity, send } = this.#dependencies;
    send(link, encode({ since: continuity.times.continuousSince, ...fields }));
  }

  /** A client's word is not enough to drop values. */
  #mayAsk(link: PeerLink): boolean {
    const since = this.#since.get(link) ?? Infinity;
    return link.peer.type !== "hyphae" && this.#dependencies.continuity.isWitness(since);
  }

  #answer(link: PeerLink, keys: readonly string[]): void {
    const held = this.#dependencies.spores.table.tier("latent");
    this.#send(link, Object.groupBy(keys, (key) => held.has(key) ? "present" : "absent"));
  }

  /** Drops what a witness lacks, and asks it about the next keys. */
  #takeAnswer(link: PeerLink, { present = [], absent = [] }: Partial<Message>): void {
    const { spores: { table }, continuity } = this.#dependencies;
    const held = table.tier("latent");
    const mayBeDeleted = (key: string) =>
      held.has(key) && continuity.mayBeDeleted(held.get(key)!.spore);
    this.#unchecked ??= new Set(held.keys().filter(mayBeDeleted));
    for (const key of absent.filter(mayBeDeleted)) {
      table.drop("latent", key);
      this.#dropped++;
    }
    for (const key of [...present, ...absent]) this.#unchecked.delete(key);
    if (this.#unchecked.size === 0) return this.#endAbsence(link);
    this.#send(link, { check: this.#unchecked.values().take(keysPerQuestion).toArray() });
  }

  #endAbsence(witness: PeerLink): void {
    const { host, continuity, synchronize } = this.#dependencies;
    const fields = { witness: witness.peer.id, deleted: this.#dropped };
    host.log.info("Checked the latent values after a long absence.", fields);
    this.#unchecked = undefined;
    this.#dropped = 0;
    continuity.change({ leftAt: null, activeAt: host.wallTime() });
    synchronize(witness).catch(() => {}); // The periodic comparison does the same.
  }

  /** A table that has all of a peer's spores can stand in for it as a witness. */
  #inherit(link: PeerLink): void {
    const { continuity } = this.#dependencies;
    const since = this.#since.get(link) ?? Infinity;
    if (link.peer.type === "hyphae" || continuity.isWitness(since)) return;
    if (since < continuity.times.continuousSince) continuity.change({ continuousSince: since });
  }

  /** A full node that has been cut off since a write lacks the value, and may become a witness. */
  #confirmDelivered(): void {
    const { host, spores, continuity } = this.#dependencies;
    if (continuity.times.sharedBefore >= this.#deliveredAt) return;
    let before = this.#deliveredAt;
    for (const { spore } of spores.table.tier("latent").values()) {
      if (this.#unshared.has(spore.key)) before = Math.min(before, spore.clock / 1000);
      if (spore.kind !== "node" || spore.type !== "sclerotia") continue;
      before = Math.min(before, host.wallTime() - this.#silenceMs(spore.origin));
    }
    continuity.noteShared(before);
  }

  /** Returns how long a node may have been out of reach. */
  #silenceMs(node: string): number {
    const { host, self, peers, spores } = this.#dependencies;
    if (node === self) return 0;
    const link: PingedLink | undefined = peers.link(node);
    if (link?.heardAtMs !== undefined) return host.now() - link.heardAtMs;
    return spores.table.ageMs(node, spores.now) + detectionMs;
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
    const { host, type, peers, continuity } = this.#dependencies;
    const links = peers.links().filter((it) => this.#countsAsCluster(it));
    continuity.check(type === "sclerotia" || links.length > 0);
    const witness = peers.links().find((it) => this.#mayAsk(it));
    if (witness !== undefined) return this.#takeAnswer(witness, {});
    if (links.length === 0) return;
    if (this.#unshared.size === 0) return this.#confirmDelivered();
    const link = links[Math.floor(host.random() * links.length)];
    this.share(link).catch(() => {}); // The next tick tries again.
  }
}
