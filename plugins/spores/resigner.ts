/**
 * Signs values and tombstones again before they would be dropped.
 *
 * A spore is verifiable only while its certificate is valid. A node therefore re-signs its values
 * when it gets a new certificate. Full nodes adopt the values of writers that were removed, are long
 * gone, have lost their permission or have a former CA. A tombstone that cannot be delivered gets a
 * later expiry.
 *
 * The new spore has the same clock and the next sequence. So it beats the original, and loses to
 * every later write. Only spores that this node has once accepted are signed.
 */
import {
  type HeldSpore,
  outranks,
  type Spore,
  sporeStatement,
  type SporeTable,
  type SporeTableConfig,
  sporeTiers,
} from "@mycnet/protocols/spore";
import { X509Certificate } from "node:crypto";
import type { Credentials, Host, Identity, Policy, SporeDraft } from "../../core/mod.ts";
import { namesIn } from "../shared/certificates/chain.ts";
import { signerOf } from "../shared/node/actors.ts";
import { ownNames } from "../shared/node/removed_nodes.ts";
import { deletionMs, isPresencePage } from "../shared/stores/latent_tables.ts";
import { adoptedForm } from "../shared/stores/reserved_stores.ts";
import type { Continuity } from "./continuity.ts";
import { storeWriteRefusal } from "./kinds.ts";
import { expiresSoon, oncePerSigner, Roots } from "./signers.ts";

/** Higher sequences are implausible: at a thousand a second they would take 278 years. */
export const highestSequence = 2 ** 43;
/** Maximum spores verified or signed in one event loop turn. */
export const sporesPerTurn = 32;
/**
 * How much of its lifetime an undelivered tombstone may use up, in ms. On its arrival it must still
 * outlast every absence that is too short for the check in missed_deletions.ts.
 */
const extensionStepMs = 12 * 3_600_000;

/** What carries the latent tier. Only the gossip knows when all full nodes were in reach. */
export type Carrier = "gossip" | "custom";

interface Dependencies {
  readonly host: Host;
  readonly identity: Identity;
  readonly policy: Policy;
  readonly config: () => SporeTableConfig;
  readonly table: SporeTable;
  readonly continuity: Continuity;
  readonly closed: AbortSignal;
  readonly sign: (draft: SporeDraft, clock: number, sequence: number) => Spore;
  /** True if the policy does not let a value's signer write it. */
  readonly isDenied: (spore: Spore) => boolean;
}

/** Decides which values this node signs again, and signs them. */
export class Resigner {
  readonly #dependencies: Dependencies;
  readonly #table: SporeTable;
  /** Values waiting to be re-signed, by key. */
  readonly #due = new Map<string, Spore>();
  /** The credentials before their latest change. */
  #credentials: Credentials | undefined;

  constructor(dependencies: Dependencies) {
    this.#dependencies = dependencies;
    this.#table = dependencies.table;
    this.#credentials = dependencies.identity.credentials;
  }

  /** Signs values again soon, unless they are replaced meanwhile. */
  enqueue(spores: readonly Spore[]): void {
    const wasIdle = this.#due.size === 0;
    for (const spore of spores) {
      const queued = this.#due.get(spore.key);
      const isExtended = queued?.hash === spore.hash && queued.expiresAt > spore.expiresAt;
      if (!isExtended) this.#due.set(spore.key, spore);
    }
    if (wasIdle) this.#signDue();
  }

  /** Signs a value from this node's disk whose signer counts no more, if this node may. */
  restoreOrphan(spore: Spore): void {
    if (this.#mayRestore(spore)) this.#signValue(spore);
  }

  /** Extends a tombstone from this node's disk that has expired undelivered. True if it has. */
  restoreTombstone(spore: Spore): boolean {
    const wallMs = this.#dependencies.host.wallTime();
    if (!hasExpired(spore, wallMs) || !this.#isUndeliveredTombstone(spore, "gossip")) return false;
    const held = this.#table.tier("latent").get(spore.key)?.spore;
    if (held !== undefined && !outranks(spore, held) || !this.#mayRestore(spore)) return false;
    this.#signValue(extended(spore, wallMs));
    return true;
  }

  /** A full node keeps a value beyond its certificate, until its own certificate is good again. */
  awaitsSignature(spore: Spore): boolean {
    if (spore.sequence >= highestSequence) return false;
    if (this.#due.has(spore.key)) return true;
    return this.#isFullNode && isAdoptable(spore) &&
      !hasExpired(spore, this.#dependencies.host.wallTime());
  }

  /** Adopts the values whose writers have lost their permission. */
  adoptDenied(): void {
    this.#adopt(({ spore }) => this.#dependencies.isDenied(spore));
  }

  /**
   * Adopts the values whose certificates expire soon, if this node's lasts longer. Otherwise they
   * would go back and forth between full nodes.
   */
  adoptExpiring(): void {
    const wallMs = this.#dependencies.host.wallTime();
    let ownExpiry: number | undefined;
    this.#adopt((held) => {
      if (!expiresSoon(held, wallMs)) return false;
      ownExpiry ??= this.#ownExpiry();
      return held.provableUntil < ownExpiry;
    });
  }

  /**
   * Adopts the values of a CA that is no longer trusted. If this node has moved to another CA, it
   * adopts those of the former one at once, since other nodes may stop trusting that one first.
   */
  followAuthorities(credentials: Credentials): void {
    const before = this.#credentials ?? credentials;
    this.#credentials = credentials;
    const { host, identity, table } = this.#dependencies;
    const wallMs = host.wallTime();
    const roots = new Roots(credentials, wallMs);
    if (roots.own === undefined) return;
    const former = new Roots(before, wallMs).own;
    const hasMoved = former !== undefined && former !== roots.own;
    if (!hasMoved && before.authorities === credentials.authorities) return;
    const rootOf = oncePerSigner((spore) => roots.of(spore.signed[2]));
    this.#adopt(({ spore }) => rootOf(spore) === undefined || hasMoved && rootOf(spore) === former);
    // Peers would take these for forgeries. The elected writers replace those of their tiers.
    for (const { spore } of sporeTiers.flatMap((it) => [...table.tier(it).values()])) {
      const isOwn = spore.tier === "latent" && spore.origin === identity.self.id;
      if (isOwn || isAdoptable(spore) || rootOf(spore) !== undefined) continue;
      table.drop(spore.tier, spore.key);
    }
  }

  /** Only the newest are extended, so that a long outage cannot make stores refuse new keys. */
  extendTombstones(carrier: Carrier): void {
    const wallMs = this.#dependencies.host.wallTime();
    const undelivered = this.#table.tier("latent").values().map((it) => it.spore)
      .filter((it) => this.#isUndeliveredTombstone(it, carrier)).toArray();
    if (!undelivered.some((it) => isAging(it, wallMs))) return;
    const limit = Math.ceil(this.#dependencies.config().maxRecords / 2);
    const newest = undelivered.sort((a, b) => b.clock - a.clock).slice(0, limit);
    const due = newest.filter((it) => isAging(it, wallMs) && this.#maySignAgain(it));
    this.enqueue(due.map((it) => extended(it, wallMs)));
  }

  /**
   * Re-signs a few values per turn: ten thousand at once would stall every full node at the same
   * moment.
   */
  #signDue(): void {
    if (this.#dependencies.closed.aborted) return;
    for (const [key, spore] of this.#due.entries().take(sporesPerTurn)) {
      this.#due.delete(key);
      if (this.#table.tier("latent").get(key)?.spore.hash === spore.hash) this.#signValue(spore);
    }
    if (this.#due.size > 0) this.#dependencies.host.after(0, () => this.#signDue());
  }

  #signValue(spore: Spore): void {
    const { sign } = this.#dependencies;
    const { bound, clock, sequence } = spore;
    if (!bound && sequence >= highestSequence) return;
    const anew = bound
      ? sign(spore, clock + 1, sequence)
      : sign(this.#isFullNode ? adoptedForm(spore) : spore, clock, sequence + 1);
    this.#table.put({ spore: anew, value: undefined, provableUntil: Infinity });
  }

  get #isFullNode(): boolean {
    return this.#dependencies.identity.self.type === "sclerotia";
  }

  #adopt(isDue: (held: HeldSpore) => boolean): void {
    if (!this.#isFullNode) return;
    const due = this.#table.tier("latent").values().filter((it) =>
      isAdoptable(it.spore) && isDue(it)
    );
    this.enqueue(due.map((it) => it.spore).toArray());
  }

  /** Returns until when this node's signatures can be verified, or 0 if they cannot be now. */
  #ownExpiry(): number {
    const { identity } = this.#dependencies;
    const statement = sporeStatement(new Uint8Array(), []);
    const verdict = identity.verify(statement, identity.sign(statement));
    return verdict.ok ? verdict.expiresAt ?? Infinity : 0;
  }

  /** A full node answers for every deletion until all full nodes have it, and others for their own. */
  #isUndeliveredTombstone(spore: Spore, carrier: Carrier): boolean {
    if (!isLastingTombstone(spore)) return false;
    if (this.#isFullNode && carrier === "gossip") {
      return !this.#dependencies.continuity.hasReachedAllSince(spore);
    }
    const isOwn = spore.origin === this.#dependencies.identity.self.id;
    return isOwn && !this.#dependencies.continuity.isDelivered(spore);
  }

  /** A worker signs only its own writes again, and only while it may write them. */
  #maySignAgain(spore: Spore): boolean {
    if (this.#isFullNode) return true;
    const { identity, policy } = this.#dependencies;
    const { cluster, id, type } = identity.self;
    if (spore.origin !== id) return false;
    const { tags } = identity.credentials ? ownNames(identity)[0] : signerOf(spore, this.#table);
    return storeWriteRefusal(policy, { cluster, id, type, tags }, spore) === undefined;
  }

  /** True if a spore from this node's disk may get this node's signature. */
  #mayRestore(spore: Spore): boolean {
    const { identity } = this.#dependencies;
    const [, , chain] = spore.signed;
    const wasVerified = chain.length > 0 || identity.credentials === undefined;
    if (!wasVerified || spore.cluster !== identity.self.cluster || !isAdoptable(spore)) {
      return false;
    }
    // What a node wrote after its removal must not count once it has joined again.
    if (spore.origin === identity.self.id && !this.#isFullNode) {
      const [signer] = namesIn(chain.map((it) => new X509Certificate(it)));
      if ((signer?.removals ?? 0) < ownNames(identity)[0].removals) return false;
    }
    return this.#maySignAgain(spore);
  }
}

function hasExpired({ expiresAt }: Spore, wallMs: number): boolean {
  return expiresAt !== 0 && expiresAt <= wallMs;
}

/** False for the short-lived tombstone of a bound value. */
function isLastingTombstone(spore: Spore): boolean {
  if (spore.body.length > 0 || !isAdoptable(spore)) return false;
  return spore.expiresAt - spore.clock / 1000 > 2 * deletionMs.bound;
}

function isAging(tombstone: Spore, wallMs: number): boolean {
  return tombstone.expiresAt < wallMs + deletionMs.lasting - extensionStepMs;
}

/** Returns what to sign for a tombstone that is to last its whole time again. */
function extended(tombstone: Spore, wallMs: number): Spore {
  return { ...tombstone, expiresAt: wallMs + deletionMs.lasting };
}

/** True for a value or tombstone that another node than its writer may sign. */
export function isAdoptable(spore: Spore): boolean {
  return spore.kind === "store" && !spore.bound && !isPresencePage(spore);
}
