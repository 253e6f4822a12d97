/** Decides whether the indexes allow a session's new state, before it is appended or staged. */
import {
  backOff,
  CallError,
  codeOf,
  hasTrait,
  type MycnetError,
  onAbort,
  orAborted,
  textOf,
} from "../../../../core/mod.ts";
import { decodeState } from "../../../shared/encoding/stored_state.ts";
import type { Admission, StateChange } from "../calls/admission.ts";
import { levelOf } from "./catalog.ts";
import { entriesOf, isExclusive, noEntries, type Places } from "./entries.ts";
import { type NewerTerm, newerTerms } from "./newer_terms.ts";
import { declaredEqual, needsProjection, projectionAt } from "./projections.ts";
import type { Projector } from "./projector.ts";
import type { Claimant, OpenHosts } from "./requests.ts";
import { projectionMark } from "./rows.ts";
import type { ShardIndexes, StoredState } from "./shard_indexes.ts";
import { type IndexSpec, labelOf, levelIn, specsOf } from "./spec.ts";
import { type Attempt, strongest, type UniqueTerms, type WantedTerm } from "./unique_terms.ts";

const retries = { initial: 4, cap: 250, least: 0.5 };
/** The time that a refusal gets to reach its caller before the deadline, in ms. */
const answerMs = 150;
/** Bounds the wait of a call without a deadline, in ms. */
const maxWaitMs = 60_000;

/** The checks of one term. */
export class IndexAdmission implements Admission {
  readonly #indexes: ShardIndexes;
  readonly #unique: UniqueTerms;
  readonly #projector: Projector;
  readonly #open: OpenHosts;
  readonly #declared: readonly IndexSpec[];

  constructor(indexes: ShardIndexes, unique: UniqueTerms, open: OpenHosts, projector: Projector) {
    this.#projector = projector;
    this.#indexes = indexes;
    this.#unique = unique;
    this.#open = open;
    this.#declared = specsOf(indexes.type.definition).filter((it) => it.unique);
  }

  get isNeeded(): boolean {
    return this.#declared.length > 0 || this.#indexes.catalog.active.length > 0;
  }

  /** @throws `too_large`, `invalid_argument`, `unique_violation`, `unavailable`. */
  admit(change: StateChange): Promise<Disposable> | undefined {
    const { catalog } = this.#indexes;
    if (this.#declared.some((it) => catalog.find(it.signature) === undefined)) {
      this.#install(change);
    }
    const wanted = this.#check(change);
    return wanted.length === 0 ? undefined : this.#claim(change, wanted[0].spec);
  }

  admitMigrated(change: StateChange): Promise<Disposable> | undefined {
    const { catalog, term } = this.#indexes;
    // Before a projection is claimed, no other session gets a value.
    const lacksClaims = catalog.active.filter((it) => it.spec.unique).some((index) =>
      index.projections.some(({ id, phase }) =>
        phase === "claimed" &&
        term.peek(projectionMark(index, "failed", id, change.key)) !== undefined
      )
    );
    return lacksClaims ? this.admit(change) : undefined;
  }

  /** Adds the declared indexes. If one cannot be added yet, it refuses only the values for that. */
  #install({ before, after }: StateChange): void {
    const indexes = this.#indexes;
    const { term, catalog } = indexes;
    if (!indexes.isWritable) throw term.notOwner(true);
    let refusal: MycnetError;
    try {
      return indexes.install();
    } catch (error) {
      if (codeOf(error) !== "too_large") throw error;
      refusal = error as MycnetError;
    }
    for (const spec of this.#declared.filter((it) => catalog.find(it.signature) === undefined)) {
      const entries = (it: StoredState | undefined) =>
        it === undefined ? noEntries : entriesOf(spec, decodeState(it.state), it.stateVersion);
      if (gainedTerm(entries(before), entries(after)) === undefined) continue;
      const { code, message, remedy } = refusal;
      throw term.refuse(new CallError(code, message, { remedy }));
    }
  }

  /** Checks the limits, and returns the unique terms that the session would get. */
  #check(change: StateChange): WantedTerm[] {
    const indexes = this.#indexes;
    const before = indexes.derive(change.before);
    const after = indexes.derive(change.after);
    const wanted: WantedTerm[] = [];
    for (let at = 0; at < after.length; at++) {
      const index = indexes.catalog.active[at];
      const { spec } = index;
      const { problem } = after[at];
      // A session that was stored before the index must stay usable, so that it can be corrected.
      if (problem !== undefined && before[at].problem === undefined) {
        const label = labelOf(indexes.type.name, spec);
        throw new CallError(problem.code, `${label} cannot hold the session: ${problem.message}`, {
          remedy: "Nothing was changed. Store a value that fits.",
        });
      }
      if (!spec.unique) continue;
      const term = gainedTerm(indexes.ownPlaces(index, change.key, before[at]), after[at]);
      if (term !== undefined) wanted.push({ spec, term });
    }
    return wanted;
  }

  /** Tries until the call ends. @param first names the indexes in the error. */
  async #claim(change: StateChange, first: IndexSpec): Promise<Disposable> {
    const { term: own, type: { host } } = this.#indexes;
    const { call } = change;
    const ended = new AbortController();
    const end = (): void => ended.abort();
    using _timer = host.after(Math.min(maxWaitMs, waitOf(call.deadline())), end);
    using _term = onAbort(own.primary.signal, end);
    using _call = call.signal && onAbort(call.signal, end);
    using claims = new DisposableStack();
    const claimed: WantedTerm[] = [];
    claims.defer(() => this.#releaseUnused(claimed));
    const isOlder = this.#indexes.derive(change.after).some((it) => it.isOutdated);
    const newer = isOlder ? await newerTerms(this.#indexes, this.#projector, change) : [];
    let obstacle = "the other shards have not answered";
    for (let failures = 0; !ended.signal.aborted && own.isOpen; failures++) {
      try {
        const attempt = await this.#tryClaim(change, newer, claimed, ended.signal);
        if (attempt !== undefined) {
          claims.use(attempt);
          return newer.length === 0 ? claims.move() : this.#untilProjected(claims.move(), newer);
        }
        obstacle = "another change of the same value is undecided";
      } catch (error) {
        if (hasTrait(error, "badRequest")) throw error;
        if (!ended.signal.aborted) obstacle = textOf(error);
      }
      await backOff(host, retries, failures, ended.signal);
    }
    if (!own.isOpen) throw own.notOwner(true);
    call.signal?.throwIfAborted();
    throw own.refuse(this.#unchecked(first, obstacle));
  }

  /**
   * Makes one attempt, and returns it if it is granted.
   * @param claimed gets the terms for which it stores claims.
   */
  async #tryClaim(
    change: StateChange,
    newer: readonly NewerTerm[],
    claimed: WantedTerm[],
    signal: AbortSignal,
  ): Promise<Attempt | undefined> {
    // An index may have been added or dropped during any wait.
    let wanted = this.#wanted(change, newer);
    const unconfirmed = wanted.filter(({ spec }) => this.#awaitsProjection(spec));
    if (unconfirmed.length > 0) {
      for (const { spec } of unconfirmed) await this.#confirmProjection(spec, signal);
      wanted = this.#wanted(change, newer);
    }
    for (let rival = this.#rivalOf(wanted); rival !== undefined; rival = this.#rivalOf(wanted)) {
      await orAborted(rival.ended, signal);
      wanted = this.#wanted(change, newer);
    }
    if (!this.#isFreeHere(change, wanted)) return undefined;
    using stack = new DisposableStack();
    const attempt = stack.use(this.#unique.start(change.key, wanted));
    claimed.splice(0, Infinity, ...wanted);
    const isFree = await this.#isFreeElsewhere(change, wanted, signal);
    if (!isFree || attempt.state !== "asking" || !this.#indexes.term.isOpen) return undefined;
    attempt.state = "granted";
    stack.move();
    return attempt;
  }

  #wanted(change: StateChange, newer: readonly NewerTerm[]): WantedTerm[] {
    const own = this.#check(change);
    const further = newer.filter(({ spec: { signature }, term }) =>
      this.#indexes.catalog.find(signature) !== undefined &&
      !own.some((it) => it.spec.signature === signature && it.term === term)
    );
    return [...own, ...further];
  }

  /** Keeps claims after their change is appended, until the newer terms have their entries. */
  #untilProjected(claims: Disposable, newer: readonly NewerTerm[]): Disposable {
    const convert = async ({ index, projection }: NewerTerm) =>
      await this.#projector.catchUp(index, projection);
    const release = () =>
      Promise.allSettled(newer.map(convert)).then(() => claims[Symbol.dispose]());
    return { [Symbol.dispose]: () => void release() };
  }

  /** A conversion may give a session any term, so none is handed out before all are claimed. */
  #awaitsProjection(spec: IndexSpec): boolean {
    const index = this.#indexes.catalog.find(spec.signature)!;
    const level = levelIn(this.#indexes.type.definition, spec);
    if (!needsProjection(level)) return false;
    const equal = declaredEqual(index, level);
    if (equal === "stored") return false;
    const rounds = [equal?.confirmedRound, projectionAt(index, level)?.confirmedRound];
    return index.round === undefined || !rounds.includes(index.round);
  }

  /** @throws unless all shards have claimed the terms that this host's code sees. */
  async #confirmProjection(spec: IndexSpec, signal: AbortSignal): Promise<void> {
    const { catalog, type } = this.#indexes;
    const { signature } = spec;
    const hosts = await this.#open({ signal, isOnce: true });
    const index = catalog.find(signature);
    if (index === undefined) return;
    const own = levelIn(type.definition, spec);
    for (const projection of [projectionAt(index, own), declaredEqual(index, own)]) {
      if (typeof projection !== "object" || projection.phase !== "claimed") continue;
      const input = { signature, level: levelOf(projection) };
      const answers = await hosts.askHosts(hosts.all, "hasClaimed", () => input);
      if (answers.some((it) => !it.result)) continue;
      return catalog.updateProjection(index, projection.id, { confirmedRound: index.round });
    }
    throw new Error(
      `it is reading the sessions with the code of state version ${own.stateVersion}`,
    );
  }

  #rivalOf(wanted: readonly WantedTerm[]): Attempt | undefined {
    return wanted.map((it) => this.#unique.attemptAt(it)).find(Boolean);
  }

  #claimantOf({ transaction }: StateChange, spec: IndexSpec): Claimant {
    const { type, term } = this.#indexes;
    return {
      shard: term.primary.shard,
      transaction,
      level: levelOf(levelIn(type.definition, spec)),
    };
  }

  /** @throws `unique_violation`. */
  #isFreeHere(change: StateChange, wanted: readonly WantedTerm[]): boolean {
    const answers = wanted.map(({ spec, term }) => {
      const index = this.#indexes.catalog.find(spec.signature)!;
      if (index.filled === undefined) throw new Error("the index is being built");
      const holding = this.#unique.holding(index, term, this.#claimantOf(change, spec), change.key);
      if (holding === "taken") throw this.#violation(spec);
      return holding;
    });
    return strongest(answers) === "free";
  }

  /** @throws `unique_violation`. */
  async #isFreeElsewhere(
    change: StateChange,
    wanted: readonly WantedTerm[],
    signal: AbortSignal,
  ): Promise<boolean> {
    const hosts = await this.#open({ signal, isOnce: true });
    const answers = await Promise.all(wanted.map(async ({ spec, term }) => {
      const [holding] = await this.#unique.claim(
        hosts,
        spec,
        [term],
        this.#claimantOf(change, spec),
      );
      if (holding === "taken") throw this.#violation(spec);
      return holding;
    }));
    return strongest(answers) === "free";
  }

  /** Has the claims released that the change has not used. Those of a transaction wait for its end. */
  #releaseUnused(wanted: readonly WantedTerm[]): void {
    for (const { spec, term } of wanted) {
      const index = this.#indexes.catalog.find(spec.signature);
      if (index !== undefined) this.#indexes.releaseUnused(index, [term]);
    }
  }

  #violation(spec: IndexSpec): CallError {
    const { name } = this.#indexes.type;
    const message = `${labelOf(name, spec)} is unique, and another session has this ` +
      spec.on.join(" and ");
    const details = { type: name, index: spec.name };
    if (this.#declared.some((it) => it.signature === spec.signature)) {
      return new CallError("unique_violation", message, { details });
    }
    const remedy = "This host does not declare that index. If it is no longer wanted, run " +
      `\`mycnet sessions drop-index ${name} ${spec.name}\`.`;
    return new CallError("unique_violation", message, { details, remedy });
  }

  #unchecked(spec: IndexSpec, obstacle: string): CallError {
    const { name } = this.#indexes.type;
    const message = `${labelOf(name, spec)} could not check the value in time: ${obstacle}`;
    return new CallError("unavailable", message, {
      remedy: `Nothing was changed. Check \`mycnet sessions indexes ${name}\`, and try again.`,
    });
  }
}

function gainedTerm(before: Places, { terms: [term] }: Places): string | undefined {
  return term !== undefined && term !== before.terms[0] && isExclusive(term) ? term : undefined;
}

function waitOf(deadlineMs: number): number {
  return deadlineMs - Math.min(deadlineMs / 10, answerMs);
}
