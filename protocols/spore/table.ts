/**
 * A node's spore store, which keeps the highest-ranked valid spore for each key and tier.
 *
 * A spore that would lose is discarded before it is verified.
 *
 * Each kind has its own quota in each tier, so values cannot crowd out services. No origin gets
 * more than half of a latent kind's quota, and the last tenth is reserved for origins that use at
 * most 1/200. The shares are fixed: dynamic ones would depend on arrival order, and make the tables
 * diverge long before they are full.
 *
 * A bound spore outlives its origin for a while, since a lost link proves nothing. Each node tracks
 * how long ago any node heard from an origin, and adopts the lowest age reported. Once the origin
 * is gone, its age grows everywhere alike, so slower nodes do not reintroduce its spores.
 *
 * Latent spores are also sorted by the hash of their key, for range-based reconciliation.
 */
import {
  outranks,
  ownerOf,
  readSpore,
  type Spore,
  sporeBytes,
  type SporeHasher,
  type SporeRank,
  type SporeTier,
} from "./record.ts";
import {
  type SporeQuota,
  type SporeRefusal,
  type SporeRules,
  validateSpore,
  type ValidSpore,
} from "./validation.ts";

/** The limits of a spore table. */
export interface SporeTableConfig {
  /** Maximum spores per kind and tier. */
  readonly maxRecords: number;
  /** Maximum bytes per kind and tier, including certificates. */
  readonly maxBytes: number;
  /** How long a bound spore outlives the last link to its origin, in ms. */
  readonly ttlMs: number;
  /**
   * The maximum clock skew into the future, in ms. It affects admission, never conflict resolution.
   */
  readonly maxSkewMs: number;
}

/** The defaults. They allow a little over an hour of clock skew, matching certificates. */
export const defaultSporeTableConfig: SporeTableConfig = {
  maxRecords: 20_000,
  maxBytes: 64 * 1024 * 1024,
  ttlMs: 300_000,
  maxSkewMs: 65 * 60_000,
};

/** The current monotonic and wall-clock time, in ms. */
export interface SporeTime {
  /** Monotonic time, for ages. */
  readonly monotonicMs: number;
  /** Unix time. */
  readonly wallMs: number;
}

/** A spore in a table. */
export interface HeldSpore extends ValidSpore {
  /** The table's revision when the spore was stored. */
  readonly revision: number;
  /** 28 bits of the hash of its key. */
  readonly place: number;
  /** 32 bits of its own hash. */
  readonly sum: number;
  /** The spore that it replaced. */
  readonly replaced: SporeRank & Pick<Spore, "origin"> | undefined;
}

/** The dependencies of a {@linkcode SporeTable}. */
export interface SporeTableSetup extends SporeRules {
  /** This node's id. */
  readonly self: string;
  /** Hashes spores and keys. */
  readonly hasher: SporeHasher;
  /** Returns the limits. Called on each use, so they can change. */
  config(): SporeTableConfig;
  /** A spore was stored, or removed without a replacement. */
  changed(held: HeldSpore, gone: boolean): void;
  /**
   * A peer has a valid, higher-ranked version of a spore that only this node may write. It is not
   * merged.
   */
  contested(spore: Spore): void;
  /** True for a spore that this node is going to sign again, so that a sweep must not drop it. */
  awaitsSignature?(spore: Spore): boolean;
}

/**
 * The first leaf of the range tree. Range 1 covers everything, and range `r` has the 16 children
 * `16 r` to `16 r + 15`. Leaves cover a single hash position.
 */
export const firstLeafRange = 0x1000_0000;

/** How long expiry ignores a forward jump of the wall clock, in ms. */
const clockJumpGraceMs = 86_400_000;

/**
 * A node's local spore store. For each key and tier it keeps the highest-ranked valid spore seen.
 */
export class SporeTable {
  /**
   * Totals of other nodes' spores that were merged, rejected as invalid, or dropped for lack of
   * space.
   */
  readonly counts = { merged: 0, refused: 0, dropped: 0 };
  readonly #countsByKind = new Map<string, SporeTable["counts"]>();
  readonly #setup: SporeTableSetup;
  readonly #tiers: Record<SporeTier, Map<string, HeldSpore>> = {
    primary: new Map(),
    seed: new Map(),
    latent: new Map(),
  };
  readonly #byPlace: HeldSpore[] = [];
  readonly #used = new Map<string, { records: number; bytes: number }>();
  /** When each origin of latent spores was last heard from, in monotonic time. */
  readonly #heardAt = new Map<string, number>();
  #revision = 0;
  #sum = 0;
  /** The time of the last sweep that trusted the wall clock. */
  #lastTrustedTime: SporeTime | undefined;

  /** Creates an empty table. */
  constructor(setup: SporeTableSetup) {
    this.#setup = setup;
  }

  /** Increases with each change. */
  get revision(): number {
    return this.#revision;
  }

  /** A checksum of all latent spores; equal tables have equal sums. */
  get sum(): number {
    return this.#sum;
  }

  /** The number of other nodes that signed the latent spores. */
  get origins(): number {
    return this.#heardAt.size;
  }

  /** The spores of a tier, by key. */
  tier(tier: SporeTier): ReadonlyMap<string, HeldSpore> {
    return this.#tiers[tier];
  }

  /** The spores about a subject, one for each tier that has one, the winner first. */
  about(key: string): HeldSpore[] {
    return Object.values(this.#tiers).flatMap((it) => it.get(key) ?? []);
  }

  /** True if the key holds a latent spore that a node wrote about itself. */
  isOwned(key: string): boolean {
    return this.#setup.kinds.get(this.#tiers.latent.get(key)?.spore.kind ?? "")?.owned === true;
  }

  /** The latent spores in a range: see {@linkcode firstLeafRange}. */
  range(range: number): HeldSpore[] {
    let width = 1;
    while (range * width < firstLeafRange) width *= 16;
    const from = range * width - firstLeafRange;
    return this.#byPlace.slice(this.#firstAt(from), this.#firstAt(from + width));
  }

  /**
   * Merges an incoming spore if it is valid and outranks the current one. Never throws.
   * @param tier the tier of its source, so that gossip cannot create a primary spore.
   * @param ageMs how long ago the sender heard from its origin. Default: never.
   * @param isWanted a filter for new spores, called before verification.
   * @returns undefined if the spore is not new or not wanted.
   */
  merge(
    signed: unknown,
    tier: SporeTier,
    now: SporeTime,
    ageMs = Infinity,
    isWanted?: (spore: Spore) => boolean,
  ): HeldSpore | SporeRefusal | undefined {
    const spore = readSpore(signed, this.#setup.hasher);
    if (spore?.tier !== tier) {
      const reason = `it is not a ${tier} spore, or exceeds the limits for one`;
      return this.#refused({ key: spore?.key ?? "", check: "consistency", reason, isFault: true });
    }
    const held = this.#tiers[tier].get(spore.key);
    if (held !== undefined && !outranks(spore, held.spore)) return undefined;
    // Each node drops a tombstone by its own clock, so slower nodes still offer it to faster ones.
    const hasEnded = spore.expiresAt !== 0 && spore.expiresAt <= now.wallMs;
    if (held === undefined && spore.body.length === 0 && hasEnded) return undefined;
    const youngestMs = Math.min(ageMs, this.ageMs(spore.origin, now));
    if (spore.bound && youngestMs > this.#setup.config().ttlMs) return undefined;
    if (isWanted?.(spore) === false) return undefined;
    const valid = this.roomRefusal(spore) ?? this.validate(spore, now);
    if ("check" in valid) return this.#refused(valid);
    if (this.#isOwn(spore)) return void this.#setup.contested(spore);
    if (tier === "latent") this.#heardAt.set(spore.origin, now.monotonicMs - youngestMs);
    this.#countOutcome(spore.key, "merged");
    return this.put(valid);
  }

  /** {@linkcode SporeTable.counts} for the spores of one kind. */
  countsOf(kind: string): Readonly<SporeTable["counts"]> {
    return this.#countsByKind.get(kind) ?? { merged: 0, refused: 0, dropped: 0 };
  }

  /** Validates a spore as {@linkcode SporeTable.merge} would, without changing the table. */
  validate(spore: Spore, { wallMs }: SporeTime): ValidSpore | SporeRefusal {
    return validateSpore(spore, this.#setup, wallMs, this.#setup.config().maxSkewMs);
  }

  /**
   * Returns why a spore does not fit, or undefined. This node's spores about itself always fit.
   * @param promised space reserved by a batch of spores with different keys; pass the same map for
   * each.
   */
  roomRefusal(
    spore: Spore,
    promised?: Map<string, { records: number; bytes: number }>,
  ): SporeRefusal | undefined {
    if (this.#isOwn(spore)) return undefined;
    const { maxRecords, maxBytes } = this.#setup.config();
    const scale = this.#quotaOf(spore)?.scale ?? 1;
    const before = this.#tiers[spore.tier].get(spore.key)?.spore;
    const freed = before === undefined ? [] : this.#accounts(before);
    const [all, own] = this.#accounts(spore).map((account, at) => {
      const { records = 0, bytes = 0 } = promised?.get(account) ?? this.#used.get(account) ?? {};
      const replaces = freed[at] === account;
      const moreBytes = sporeBytes(spore) - (replaces ? sporeBytes(before!) : 0);
      promised?.set(account, { records: records + (replaces ? 0 : 1), bytes: bytes + moreBytes });
      return (share: number) =>
        (replaces || records < maxRecords * scale * share) &&
        (moreBytes <= 0 || bytes + moreBytes <= maxBytes * scale * share);
    });
    const fits = own === undefined || own(1 / 200) ? all(1) : own(0.5) && all(0.9);
    if (fits) return undefined;
    const reason = `the table has no room for another "${spore.kind}" spore from ${spore.origin}`;
    return { key: spore.key, check: "room", reason, isFault: false };
  }

  /** Returns the fraction of a quota that is in use, by records or by bytes if that is more. */
  usage(kind: string, { name, scale }: SporeQuota): number {
    const { maxRecords, maxBytes } = this.#setup.config();
    const { records = 0, bytes = 0 } = this.#used.get(`latent ${kind}/${name}`) ?? {};
    return Math.max(records / maxRecords, bytes / maxBytes) / scale;
  }

  /** Stores a spore without checks, replacing any with the same key and tier. */
  put({ spore, value, provableUntil }: ValidSpore): HeldSpore {
    const before = this.#tiers[spore.tier].get(spore.key);
    const held: HeldSpore = {
      spore,
      value,
      provableUntil,
      revision: ++this.#revision,
      place: before?.place ?? parseInt(this.#setup.hasher(spore.key).slice(0, 7), 16),
      sum: parseInt(spore.hash.slice(0, 8), 16),
      replaced: before && outranks(spore, before.spore) ? rankOf(before.spore) : undefined,
    };
    if (before !== undefined) this.#count(before, -1);
    this.#count(held, 1);
    this.#tiers[spore.tier].set(spore.key, held);
    if (spore.tier === "latent") {
      const at = this.#firstAt(held.place);
      if (before === undefined) this.#byPlace.splice(at, 0, held);
      else this.#byPlace[this.#byPlace.indexOf(before, at)] = held;
    }
    this.#setup.changed(held, false);
    return held;
  }

  /** Forgets a spore, if there is one. */
  drop(tier: SporeTier, key: string): void {
    const held = this.#tiers[tier].get(key);
    if (held === undefined) return;
    this.#tiers[tier].delete(key);
    this.#count(held, -1);
    if (tier === "latent") {
      this.#byPlace.splice(this.#byPlace.indexOf(held, this.#firstAt(held.place)), 1);
    }
    this.#revision++;
    this.#setup.changed(held, true);
  }

  /** Returns the time since any node heard from an origin, in ms; Infinity if unknown. */
  ageMs(origin: string, { monotonicMs }: SporeTime): number {
    if (origin === this.#setup.self) return 0;
    return monotonicMs - (this.#heardAt.get(origin) ?? -Infinity);
  }

  /** Records that some node heard from an origin `ageMs` ago. */
  heard(origin: string, ageMs: number, { monotonicMs }: SporeTime): void {
    const known = this.#heardAt.get(origin);
    if (known !== undefined) this.#heardAt.set(origin, Math.max(known, monotonicMs - ageMs));
  }

  /**
   * Drops expired spores.
   * @param isThere true for nodes that are known to be running.
   * @returns origins whose bound spores have used a third of their TTL; peers may have newer
   * information.
   */
  sweep(now: SporeTime, isThere: (node: string) => boolean): string[] {
    const { ttlMs } = this.#setup.config();
    const wallMs = this.#steadyMs(now);
    const unused = new Set(this.#heardAt.keys());
    for (const origin of unused) if (isThere(origin)) this.#heardAt.set(origin, now.monotonicMs);
    const unheard = new Set<string>();
    for (const tier of Object.values(this.#tiers)) {
      for (const { spore, provableUntil } of tier.values()) {
        unused.delete(spore.origin);
        const ageMs = spore.bound ? this.ageMs(spore.origin, now) : 0;
        const endsAt = Math.min(
          spore.expiresAt || Infinity,
          spore.bound ? Infinity : provableUntil,
        );
        const hasEnded = endsAt <= wallMs && this.#setup.awaitsSignature?.(spore) !== true;
        if (ageMs > ttlMs || hasEnded) this.drop(spore.tier, spore.key);
        else if (ageMs > ttlMs / 3) unheard.add(spore.origin);
      }
    }
    for (const origin of unused) this.#heardAt.delete(origin);
    return [...unheard];
  }

  /**
   * Returns the wall clock without a recent forward jump, which may be an error and would drop
   * spores irreversibly.
   */
  #steadyMs(now: SporeTime): number {
    const last = this.#lastTrustedTime ?? now;
    const passedMs = now.monotonicMs - last.monotonicMs;
    const hasLeapt = now.wallMs - last.wallMs - passedMs > this.#setup.config().maxSkewMs;
    if (hasLeapt && passedMs < clockJumpGraceMs) return last.wallMs + passedMs;
    return (this.#lastTrustedTime = now).wallMs;
  }

  #isOwn({ tier, kind, subject }: Spore): boolean {
    const { self, kinds } = this.#setup;
    return tier === "latent" && kinds.get(kind)?.owned === true && ownerOf(subject) === self;
  }

  #refused(refusal: SporeRefusal): SporeRefusal {
    this.#countOutcome(refusal.key, refusal.check === "room" ? "dropped" : "refused");
    return refusal;
  }

  #countOutcome(key: string, outcome: keyof SporeTable["counts"]): void {
    this.counts[outcome]++;
    const [kind] = key.split("/", 1);
    if (!this.#setup.kinds.has(kind)) return; // Peers choose the key.
    const counts = this.countsOf(kind);
    this.#countsByKind.set(kind, { ...counts, [outcome]: counts[outcome] + 1 });
  }

  /**
   * Returns the quotas that a spore counts against: its kind's, and also its origin's for a latent
   * spore that is neither owned nor adopted by a full node.
   */
  #accounts(spore: Spore): string[] {
    const { tier, kind, origin, type, bound, sequence } = spore;
    const isAdopted = type === "sclerotia" && !bound && sequence > 0;
    const all = `${tier} ${kind}/${this.#quotaOf(spore)?.name ?? ""}`;
    return tier !== "latent" || isAdopted || this.#setup.kinds.get(kind)?.owned
      ? [all]
      : [all, `${all} ${origin}`];
  }

  #quotaOf(spore: Spore): SporeQuota | undefined {
    return this.#setup.kinds.get(spore.kind)?.quota?.(spore);
  }

  #count({ spore, sum }: HeldSpore, sign: 1 | -1): void {
    if (spore.tier === "latent") this.#sum += sign * sum;
    for (const account of this.#accounts(spore)) {
      const used = this.#used.get(account) ?? { records: 0, bytes: 0 };
      used.records += sign;
      used.bytes += sign * sporeBytes(spore);
      if (used.records === 0) this.#used.delete(account);
      else this.#used.set(account, used);
    }
  }

  #firstAt(place: number): number {
    let from = 0;
    for (let to = this.#byPlace.length; from < to;) {
      const middle = (from + to) >>> 1;
      if (this.#byPlace[middle].place >= place) to = middle;
      else from = middle + 1;
    }
    return from;
  }
}

/** Copies only the rank and origin, so that a replaced spore's bytes can be freed. */
function rankOf({ tier, clock, sequence, trust, hash, origin }: Spore): HeldSpore["replaced"] {
  return { tier, clock, sequence, trust, hash, origin };
}
