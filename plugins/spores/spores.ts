/**
 * A node's table of spores, and the signing of its own.
 *
 * A node's spores about itself use its generation as their clock and count up by sequence, so a
 * later run beats everything from an earlier one, which may still be running. A bound value has the
 * generation as its sequence, since its clock may have been wrong or may follow another writer's.
 */
import { encode } from "@mycnet/protocols/codec";
import { trustOf } from "@mycnet/protocols/policy";
import {
  encodeSpore,
  type HeldSpore,
  nextSporeClock,
  ownerOf,
  readSpore,
  type SignedSpore,
  type Spore,
  type SporeKind,
  type SporeOutcome,
  sporeStatement,
  SporeTable,
  type SporeTableConfig,
  type SporeTier,
  sporeTiers,
  type SporeTime,
  type ValidSpore,
} from "@mycnet/protocols/spore";
import {
  bindMethods,
  type Host,
  type Identity,
  MycnetError,
  nodesRemoved,
  type Policy,
  policyChanged,
  type Proof,
  RateLimitedLogger,
  selfChanged,
  sporeChanged,
  type SporeDraft,
  sporeRefused,
  type Spores,
  textOf,
  type Verdict,
} from "../../core/mod.ts";
import { partKind } from "../shared/calls/service_record.ts";
import { signerOf } from "../shared/node/actors.ts";
import { compareWithSigner, ownNames } from "../shared/node/removed_nodes.ts";
import { Continuity, neverContinuous } from "./continuity.ts";
import { FirstExchange } from "./first_exchange.ts";
import { hasher, type NodeEntry, sporeKinds, storeWriteRefusal } from "./kinds.ts";
import { type Carrier, highestSequence, isAdoptable, Resigner, sporesPerTurn } from "./resigner.ts";
import { oncePerSigner, orphanMs } from "./signers.ts";
import { tryDecode } from "../shared/encoding/decoding.ts";
import { checkSize, deletionMs, isPresencePage } from "../shared/stores/latent_tables.ts";

const hourMs = 3_600_000;
interface SporesDependencies {
  readonly host: Host;
  readonly identity: Identity;
  readonly policy: Policy;
  readonly config: () => SporeTableConfig;
  /** The last sequences of this node's spores about itself, by kind. They survive a reload. */
  readonly sequences: Map<string, number>;
  /** Whether a node is known to be running. */
  readonly isThere?: (node: string) => boolean;
}

/** Holds this node's table of spores, and signs the spores that it writes. */
export class NodeSpores implements Spores, Disposable {
  static {
    bindMethods(this);
  }

  readonly table: SporeTable;
  readonly continuity: Continuity;
  readonly firstExchange: FirstExchange;
  readonly closed: AbortSignal;
  loaded: Promise<void> = Promise.resolve();
  trust: number;
  readonly #dependencies: SporesDependencies;
  readonly #kinds: ReadonlyMap<string, SporeKind>;
  readonly #resigner: Resigner;
  readonly #stop = new DisposableStack();
  /** The bound values that this run has written and no other node has replaced, by key. */
  readonly #bound = new Map<string, Spore>();
  readonly #signedHere = new WeakSet<Spore>();
  /** The certificates that came with the last signature. */
  #chain: Proof["chain"] = [];
  #warnedOfDuplicate = false;

  constructor(dependencies: SporesDependencies) {
    const { host, identity, config } = this.#dependencies = dependencies;
    const { self } = identity;
    this.closed = this.#stop.adopt(new AbortController(), (it) => it.abort()).signal;
    this.trust = this.#certifiedTrust();
    this.continuity = new Continuity(host);
    this.firstExchange = this.#stop.use(new FirstExchange(host));
    this.table = new SporeTable({
      self: self.id,
      cluster: self.cluster,
      kinds: this.#kinds = sporeKinds(identity, (spore) => this.#writeRefusal(spore), host),
      hasher,
      config,
      verify: (signed, origin) => this.#verify(signed, origin),
      changed: (held, gone) => {
        host.emit(sporeChanged, { held, gone });
        if (!gone) this.#disown(held);
      },
      contested: (spore) => this.#contested(spore),
      awaitsSignature: (spore) => this.#resigner.awaitsSignature(spore),
    });
    this.#resigner = new Resigner({
      ...dependencies,
      table: this.table,
      continuity: this.continuity,
      closed: this.closed,
      sign: (draft, clock, sequence) => this.#signed("latent", draft, clock, sequence),
      isDenied: (spore) => this.#isDenied(spore),
    });
    const log = new RateLimitedLogger(host);
    this.#stop.use(host.on(sporeRefused, ({ isFault, ...fields }) => {
      // Other nodes briefly keep a removed node's spores, which is harmless.
      const isTrouble = isFault || fields.check === "room" || fields.check === "temporal";
      log.say(isTrouble ? "warn" : "info", "Rejected a spore.", fields, fields.from);
    }));
    this.#stop.use(identity.onCredentials((credentials) => {
      this.trust = this.#certifiedTrust();
      this.#signAgain(({ spore }) => spore.origin === self.id);
      this.#resigner.followAuthorities(credentials);
    }));
    this.#stop.use(host.on(selfChanged, () => {
      this.#signAgain(({ spore }) => this.#isOwn(spore) && spore.clock !== self.generation * 1000);
      for (const held of [...this.table.tier("latent").values()]) this.#disown(held);
    }));
    this.#stop.use(host.on(nodesRemoved, () => this.#dropRemoved()));
    this.#stop.use(host.on(policyChanged, () => this.#applyPolicy()));
    this.#stop.use(host.every(hourMs, () => this.#resigner.adoptDenied()));
  }

  get now(): SporeTime {
    const { host } = this.#dependencies;
    return { monotonicMs: host.now(), wallMs: host.wallTime() };
  }

  catchingUp(): Promise<void> | undefined {
    return this.firstExchange.wait();
  }

  sign(tier: SporeTier, draft: SporeDraft): Spore {
    const { host, identity, sequences, config } = this.#dependencies;
    if (tier === "latent" && this.#isOwn(draft)) {
      const sequence = (sequences.get(draft.kind) ?? 0) + 1;
      sequences.set(draft.kind, sequence);
      return this.#signed(tier, draft, identity.self.generation * 1000, sequence);
    }
    const wallMs = host.wallTime();
    const last = this.table.tier(tier).get(`${draft.kind}/${draft.subject}`)?.spore.clock ?? 0;
    // A page has one writer, so a counter orders it, whatever the date.
    if (isPresencePage(draft)) return this.#signed(tier, draft, last + 1, identity.self.generation);
    // Written here while the clock was far ahead. No other node accepted it, or would accept a
    // successor.
    const isAstray = last / 1000 - wallMs > config().maxSkewMs;
    const sequence = draft.bound ? identity.self.generation : 0;
    return this.#signed(tier, draft, nextSporeClock(wallMs, isAstray ? 0 : last), sequence);
  }

  publish(draft: SporeDraft): HeldSpore {
    return this.publishAll([draft])[0];
  }

  publishAll(drafts: readonly SporeDraft[]): HeldSpore[] {
    const promised = new Map();
    const admitted = drafts.map((it) => this.#admitted(this.sign("latent", it), promised));
    for (const { spore } of admitted) this.continuity.noteWritten(spore);
    return admitted.map((it) => this.table.put(it));
  }

  /** Validates a spore. @throws if other nodes would reject it. */
  #admitted(spore: Spore, promised: Parameters<SporeTable["roomRefusal"]>[1]): ValidSpore {
    const kind = this.#kinds.get(spore.kind)!;
    let value: unknown;
    try {
      value = kind.read(spore);
    } catch (cause) {
      const message = `other nodes would reject ${spore.key}: ${textOf(cause)}`;
      throw new MycnetError("invalid_argument", message, { cause });
    }
    const denied = kind.owned ? undefined : kind.refusal?.(spore, value);
    if (denied !== undefined) {
      throw new MycnetError("permission_denied", `cannot write ${spore.key}: ${denied}`, {
        remedy: "Allow it in plugins.policy.allow, on every node.",
      });
    }
    const full = this.table.roomRefusal(spore, promised);
    if (full !== undefined) {
      throw new MycnetError("overloaded", full.reason, {
        remedy:
          "Write fewer keys, or raise maxRecords and maxBytes in plugins.spores on every node.",
      });
    }
    return { spore, value, provableUntil: Infinity };
  }

  async merge(
    tier: SporeTier,
    signed: readonly unknown[],
    from: string,
    ages: ReadonlyMap<string, number> = new Map(),
  ): Promise<SporeOutcome> {
    const { host } = this.#dependencies;
    const outcome: SporeOutcome = { merged: [], refused: [], sent: 0 };
    for (const origin of ages.keys()) this.table.heard(origin, this.#ageMs(origin, ages), this.now);
    for (const [at, it] of signed.entries()) {
      if (at > 0 && at % sporesPerTurn === 0) await host.barrier();
      if (this.closed.aborted) break;
      const origin = readSpore(it, hasher)?.origin;
      const ageMs = origin === undefined ? Infinity : this.#ageMs(origin, ages);
      const merged = this.table.merge(it, tier, this.now, ageMs);
      if (merged === undefined) continue;
      if ("check" in merged) {
        outcome.refused.push(merged);
        host.emit(sporeRefused, { ...merged, from });
      } else outcome.merged.push(merged.spore.key);
    }
    return outcome;
  }

  /** Returns how long ago a node was known to be running, in ms. */
  #ageMs(node: string, ages: ReadonlyMap<string, number>): number {
    if (this.#dependencies.isThere?.(node)) return 0;
    const ageMs = ages.get(node) ?? Infinity;
    // An age is negative if it was taken from a clock that is ahead.
    return Number.isFinite(ageMs) ? Math.max(0, ageMs) : Infinity;
  }

  /**
   * Restores a spore that this node verified in an earlier run. It signs a value again whose signer
   * has since become invalid or lost its permission, and an undelivered tombstone that has expired,
   * because no node may have been running to do so in time.
   * @returns False if the spore is dated in the future and must be retried.
   */
  restore(spore: Spore, ageMs: number): boolean {
    const { table, now } = this;
    // The cluster has not waited for this node since it left, so it may lack any value.
    if (this.#isOwnLeave(spore)) this.continuity.change({ continuousSince: neverContinuous });
    if (this.#resigner.restoreTombstone(spore)) return true;
    const fate = table.merge(spore.signed, "latent", now, ageMs);
    if (fate === undefined || !("check" in fate)) return true;
    const isOrphan = fate.check === "cryptographic" ||
      fate.check === "trust" && this.#isDenied(spore);
    if (isOrphan) this.#resigner.restoreOrphan(spore);
    return fate.check !== "temporal" || spore.clock / 1000 <= now.wallMs;
  }

  /** Signs again what a sweep of the table would soon drop. It must precede each sweep. */
  renew(carrier: Carrier): void {
    this.#resigner.extendTombstones(carrier);
    this.#resigner.adoptExpiring();
  }

  [Symbol.dispose](): void {
    this.#stop.dispose();
  }

  #verify([bytes, signature, chain]: SignedSpore, origin: string): Verdict {
    const { identity } = this.#dependencies;
    return chain.length === 0 && identity.removals.count(origin) > 0
      ? { ok: false, reason: `"${origin}" was removed`, lapsed: true }
      : identity.verify(sporeStatement(bytes, chain), { signature, chain });
  }

  #certifiedTrust(): number {
    const { identity } = this.#dependencies;
    const { self, credentials } = identity;
    return trustOf(
      self.type,
      credentials === undefined ? self.metadata : ownNames(identity)[0].tags,
    );
  }

  #isOwn({ kind, subject }: SporeDraft): boolean {
    const isOwned = this.#kinds.get(kind)?.owned === true;
    return isOwned && ownerOf(subject) === this.#dependencies.identity.self.id;
  }

  #signed(tier: SporeTier, draft: SporeDraft, clock: number, sequence: number): Spore {
    const { identity } = this.#dependencies;
    const { cluster, id: origin, type } = identity.self;
    const { bound = false, expiresAt = 0 } = draft;
    checkSize(draft);
    const signer = { cluster, origin, type, trust: this.trust };
    const bytes = encodeSpore({
      ...draft,
      ...signer,
      tier,
      clock,
      sequence,
      bound,
      expiresAt: Math.ceil(expiresAt),
    });
    let proof = identity.sign(sporeStatement(bytes, this.#chain));
    if (proof.chain !== this.#chain) {
      this.#chain = proof.chain;
      proof = identity.sign(sporeStatement(bytes, this.#chain));
    }
    const spore = readSpore([bytes, proof.signature, proof.chain], hasher)!;
    this.#signedHere.add(spore);
    return spore;
  }

  #signAgain(isDue: (held: HeldSpore) => boolean): void {
    const values: Spore[] = [];
    for (const { spore } of this.table.tier("latent").values().filter(isDue).toArray()) {
      // An entry whose trust differs from the certificate's would be rejected. Its writer publishes
      // a new one.
      if (spore.kind === "node" && spore.trust !== this.trust) continue;
      if (this.#isOwn(spore)) this.publish(spore);
      else values.push(spore);
    }
    this.#resigner.enqueue(values);
  }

  #isOwnLeave({ key, body }: Spore): boolean {
    if (key !== `node/${this.#dependencies.identity.self.id}`) return false;
    return (tryDecode(body) as Partial<NodeEntry> | undefined)?.hasLeft === true;
  }

  #writeRefusal(spore: Spore): string | undefined {
    return storeWriteRefusal(this.#dependencies.policy, signerOf(spore, this.table), spore);
  }

  #isDenied(spore: Spore): boolean {
    return this.#writeRefusal(spore) !== undefined;
  }

  /** Adopts the values of denied writers. Bound ones end, as their writer could not delete them. */
  #applyPolicy(): void {
    for (const { spore } of this.table.tier("latent").values()) {
      const isBoundValue = spore.kind === "store" && spore.bound;
      if (isBoundValue && this.#isDenied(spore)) this.table.drop("latent", spore.key);
    }
    this.#resigner.adoptDenied();
  }

  /** Drops the spores signed by removed nodes, or by nodes that they certified. */
  #dropRemoved(): void {
    const { table, now } = this;
    const stands = oncePerSigner(({ signed, origin }) => this.#verify(signed, origin).ok);
    for (const held of sporeTiers.flatMap((it) => [...table.tier(it).values()])) {
      const { spore } = held;
      if (spore.tier === "latent" && this.#isOwn(spore)) continue;
      const refusal = this.#kinds.get(spore.kind)!.refusal?.(spore, held.value);
      if (refusal === undefined && stands(spore)) continue;
      if (isAdoptable(spore)) table.put({ ...held, provableUntil: now.wallMs + orphanMs });
      else table.drop(spore.tier, spore.key);
    }
    this.#resigner.adoptExpiring();
  }

  /**
   * Replaces a bound value from an earlier run, which would otherwise live as long as this run. The
   * replacement is this run's value for the key, an empty presence page, or a tombstone.
   */
  #disown({ spore }: HeldSpore): void {
    const { host, identity: { self } } = this.#dependencies;
    if (spore.kind !== "store") return;
    if (!spore.bound || spore.origin !== self.id) return void this.#bound.delete(spore.key);
    if (this.#signedHere.has(spore)) this.#bound.set(spore.key, spore);
    if (spore.sequence >= self.generation) return;
    const expiresAt = host.wallTime() + deletionMs.bound;
    const ended = isPresencePage(spore)
      ? { ...spore, body: encode([]) }
      : { ...spore, body: new Uint8Array(), bound: false, expiresAt };
    const draft = this.#bound.get(spore.key) ?? ended;
    const anew = this.#signed("latent", draft, spore.clock + 1, draft.bound ? self.generation : 0);
    this.table.put({ spore: anew, value: undefined, provableUntil: Infinity });
  }

  /** Handles a spore in this node's name that this process does not remember writing. */
  #contested({ key, kind, subject, clock, sequence, signed: [, signature, chain] }: Spore): void {
    const { host, identity, sequences } = this.#dependencies;
    const generation = Math.ceil(clock / 1000);
    // An earlier run's record had more parts. Other nodes would keep them as long as this run lives.
    if (kind === partKind && !this.table.tier("latent").has(key)) {
      this.publish({ kind, subject, body: new Uint8Array(), bound: true });
    }
    if (generation < identity.self.generation || sequence > highestSequence) return;
    const rank = compareWithSigner(identity, { signature, chain });
    if (generation === identity.self.generation && rank === 0) {
      // It has this node's signature, so continue from its sequence.
      sequences.set(kind, Math.max(sequence, sequences.get(kind) ?? 0));
      this.#signAgain(({ spore }) => spore.key === key);
    } else if (rank <= 0 && identity.surpass(generation, rank < 0)) {
      // The `selfChanged` handler re-signs everything under the raised generation.
    } else if (!this.#warnedOfDuplicate) {
      this.#warnedOfDuplicate = true;
      host.log.warn(
        "The directory has a record from a newer incarnation of this node: two nodes are " +
          "using the same id.",
        { generation: identity.self.generation, theirs: generation },
      );
    }
  }
}
