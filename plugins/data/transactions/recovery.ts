/**
 * Finishes the transactions that their coordinators did not. It runs once a second, and at once when a
 * peer goes down. It starts when a participant is registered, and ends when none is left and no
 * transaction is undecided.
 */
import {
  branchXid,
  coordinatorGraceMs,
  deciderGraceMs,
  deciderOf,
  type GlobalXid,
  globalXidOf,
  hasDecider,
  parseGlobalXid,
  type RecoveryStep,
  recoveryStep,
  type RecoveryView,
  shardRecoveryStep,
  type TransactionRecord,
  xidTag,
} from "@mycnet/protocols/transactions";
import {
  errorFields,
  MycnetError,
  RateLimitedLogger,
  type RecoverableParticipant,
  textOf,
  type Timer,
  tookOver,
  withoutCallContext,
} from "../../../core/mod.ts";
import type { CommitSetup } from "./commit.ts";
import { isWorkLost, revertibleOf } from "./failover.ts";
import { ParticipantCalls } from "./participant_calls.ts";
import type { RecordsView } from "./records.ts";

const sweepMs = 1000;
/** The first pause after a failure, in ms. A deciding shard and the others answer in turns. */
const hurriedSweepMs = 30;
/** The age from which a transaction that cannot be finished degrades the node's health, in ms. */
const overdueMs = 5000;
/** The number of transactions that are recovered at a time. */
const parallelism = 64;
/** The number of steps for one transaction in one sweep, including lost races with other nodes. */
const maxSteps = 6;

/** The dependencies of {@linkcode Recovery}. */
export interface RecoverySetup extends CommitSetup {
  /** Checks whether this node's coordinator is still working on an attempt. */
  isActive(id: string): boolean;
  /** Checks whether this node's coordinator has created an id since it started. */
  isOwn(id: string): boolean;
  /** Checks whether membership reports that a node has failed or left. */
  isGone(node: string): boolean;
}

/** A transaction that a sweep has found. */
interface Found {
  readonly xid: string;
  readonly fields: GlobalXid;
  prepared: string[];
  /** The participants that this sweep has committed or aborted. */
  readonly finished: Set<string>;
}

/** When this node first saw a transaction, and the present revision of its record. */
interface Sighting {
  readonly firstMs: number;
  readonly revision: number;
  readonly revisionMs: number;
}

/** Why a participant could not finish an overdue transaction. */
interface Failure {
  readonly transaction: string;
  readonly reason: string;
}

/** The inputs of one sweep. */
interface Sweep {
  /** The participants that have listed their prepared work. */
  readonly reachable: Map<string, ParticipantCalls>;
  /** The peers that have gone down since the last sweep. */
  readonly down: ReadonlySet<string>;
  readonly found: Map<string, Found>;
  readonly failures: Map<string, Failure>;
}

/** The transaction recovery manager of one node. */
export class Recovery implements Disposable {
  /** The number of transactions that recovery has finished on this node. */
  recovered = 0;
  /** The number of transactions in doubt that this node's participants have prepared. */
  inDoubt = 0;
  /** The latest error of each participant that cannot list its prepared work. */
  readonly problems: Map<string, string> = new Map();
  /** By participant. Nodes take turns, so it stays through the sweeps in which this one does not try. */
  readonly failures: Map<string, Failure> = new Map();
  readonly #setup: RecoverySetup;
  readonly #log: RateLimitedLogger;
  readonly #participants = new Map<string, ParticipantCalls>();
  readonly #down = new Set<string>();
  #sightings = new Map<string, Sighting>();
  #timer: Timer | undefined;
  #isSweeping = false;
  #isUrgent = false;
  #pauseMs = sweepMs;
  /** True from a registration until a sweep finds no undecided transaction. */
  #mayHaveOpen = false;

  constructor(setup: RecoverySetup) {
    this.#setup = setup;
    this.#log = new RateLimitedLogger(setup.host);
  }

  /** Checks whether this very participant is registered. */
  has(participant: RecoverableParticipant): boolean {
    return participant?.name !== undefined &&
      this.#participants.get(participant.name)?.participant === participant;
  }

  /** Registers a participant until disposed. */
  register(participant: RecoverableParticipant): Disposable {
    const { name } = participant;
    if (this.#participants.has(name)) {
      throw new MycnetError("duplicate_handler", `a participant "${name}" is already registered`);
    }
    const { host, signal } = this.#setup;
    this.#participants.set(name, new ParticipantCalls(participant, host, signal));
    this.#mayHaveOpen = true;
    this.sweepSoon();
    let isRegistered = true;
    return {
      [Symbol.dispose]: () => {
        if (!isRegistered) return;
        isRegistered = false;
        this.#participants.delete(name);
        this.problems.delete(name);
        this.failures.delete(name);
        if (this.#participants.size === 0) this.inDoubt = 0;
      },
    };
  }

  /** Recovers a peer's transactions without waiting for their timeouts. */
  peerDown(node: string): void {
    if (this.#participants.size === 0) return;
    this.#down.add(node);
    this.#pauseMs = hurriedSweepMs;
    this.sweepSoon();
  }

  /** Starts a sweep now, or after the one that is running. */
  sweepSoon(): void {
    this.#isUrgent = true;
    if (!this.#isSweeping) this.#schedule();
  }

  [Symbol.dispose](): void {
    this.#timer?.[Symbol.dispose]();
  }

  #schedule(): void {
    const { host, signal } = this.#setup;
    this.#timer?.[Symbol.dispose]();
    if ((this.#participants.size === 0 && !this.#mayHaveOpen) || signal.aborted) return;
    const run = async () => {
      this.#isUrgent = false;
      this.#isSweeping = true;
      await this.#sweep().catch((error) => this.#report(error, {}));
      this.#isSweeping = false;
      this.#schedule();
      this.#pauseMs = Math.min(sweepMs, 2 * this.#pauseMs);
    };
    this.#timer = withoutCallContext(() =>
      host.after(this.#isUrgent ? 0 : this.#pauseMs, () => void run())
    );
  }

  async #sweep(): Promise<void> {
    const { records, signal } = this.#setup;
    const down = new Set(this.#down);
    const sweep: Sweep = { reachable: new Map(), down, found: new Map(), failures: new Map() };
    // List first: the record of listed work was created earlier, so its absence means an abort.
    await Promise.all([...this.#participants.values()].map((it) => this.#list(it, sweep)));
    let hasOpen = false;
    if (sweep.found.size > 0 || !await records.isEmpty({ signal })) {
      const view = await records.read(undefined, { signal });
      for (const [id, { record, error }] of view.records) {
        if (record === undefined) this.#report(error, { transaction: id });
        else this.#add(sweep, record.xid);
        hasOpen ||= record?.state === "open";
      }
      this.#sightings = new Map(sweep.found.keys().map((id) => [id, this.#sighting(id, view)]));
      const queue = sweep.found.values();
      const work = async () => {
        for (const it of queue) {
          await this.#recover(it, view, sweep)
            .catch((error) => this.#report(error, { transaction: it.fields.id }));
        }
      };
      await Promise.all(Array.from({ length: Math.min(parallelism, sweep.found.size) }, work));
      this.inDoubt = [...sweep.found].filter(([id, { prepared }]) => {
        const { state, lost = [] } = view.records.get(id)?.record ?? {};
        return state === "doubt" ? prepared.length > 0 : lost.some((it) => sweep.reachable.has(it));
      }).length;
    } else this.inDoubt = 0;
    this.#mayHaveOpen = hasOpen || this.#isUrgent;
    this.#noteFailures(sweep);
    for (const node of down) this.#down.delete(node);
  }

  #noteFailures({ found, reachable, failures }: Sweep): void {
    for (const [name, { transaction }] of this.failures) {
      const left = found.get(transaction);
      const isPending = left?.prepared.includes(name) && !left.finished.has(name);
      if (reachable.has(name) && !isPending) this.failures.delete(name);
    }
    for (const [name, failure] of failures) {
      if (this.#participants.has(name)) this.failures.set(name, failure);
    }
  }

  #sighting(id: string, view: RecordsView): Sighting {
    const now = this.#setup.host.now();
    const revision = view.records.get(id)?.revision ?? 0;
    const known = this.#sightings.get(id);
    if (known?.revision === revision) return known;
    return { firstMs: known?.firstMs ?? now, revision, revisionMs: now };
  }

  async #list(calls: ParticipantCalls, sweep: Sweep): Promise<void> {
    const { participant } = calls;
    const { name } = participant;
    try {
      for (const xid of await calls.listPrepared()) {
        const found = this.#add(sweep, globalXidOf(xid, name) ?? "");
        found?.prepared.push(name);
      }
      sweep.reachable.set(name, calls);
      this.problems.delete(name);
    } catch (error) {
      if (!this.has(participant)) return;
      this.problems.set(name, textOf(error));
      this.#report(error, { participant: name });
    }
  }

  #add({ found }: Sweep, xid: string): Found | undefined {
    const fields = parseGlobalXid(xid);
    if (fields?.cluster !== this.#setup.cluster) return;
    // A deciding shard on the coordinator's node must answer, or its silence would count as doubt.
    if (this.#setup.isActive(fields.id) && !hasDecider(xid)) return;
    if (!found.has(fields.id)) {
      found.set(fields.id, { xid, fields, prepared: [], finished: new Set() });
    }
    const known = found.get(fields.id)!;
    return known.xid === xid ? known : undefined;
  }

  async #recover(found: Found, view: RecordsView, sweep: Sweep): Promise<void> {
    const { host, records, signal } = this.#setup;
    const { xid, fields: { id, history } } = found;
    for (let steps = 0; steps < maxSteps; steps++) {
      const { record: stored, revision = 0, error } = view.records.get(id) ?? {};
      if (error !== undefined) return;
      const record = stored && withoutFound(stored, found);
      const isCurrent = history === view.history.id;
      const { firstMs, revisionMs } = this.#sighting(id, view);
      const needsEvidence = record?.state === "doubt" ||
        !isCurrent && !hasDecider(xid) &&
          (record === undefined || record.state === "open");
      let { finish, write, outcome } = await nextStep(found, sweep, {
        xid,
        record,
        isCurrent,
        isAbandoned: this.#isAbandoned(found.fields, sweep),
        waitedMs: host.now() - firstMs,
        unchangedMs: host.now() - revisionMs,
        wallMs: host.wallTime(),
        reachable: new Set(sweep.reachable.keys()),
        prepared: found.prepared,
        revertible: revertibleOf(xid, record?.participants ?? found.prepared),
        hasCommitted: needsEvidence && await this.#hasCommitted(found, sweep),
      });
      const lost = finish === undefined ? [] : await this.#finish(found, finish, sweep);
      if (lost.length > 0) {
        const participants = [...new Set([...record!.participants, ...lost])];
        write = { record: { ...record!, participants, lost: [...record!.lost ?? [], ...lost] } };
        outcome = undefined;
      }
      if (write === undefined) return;
      const written = await records.replace(view.history, id, revision, write.record, { signal });
      if (written !== undefined && outcome !== undefined) this.#finished(found.fields, outcome);
      view = await records.read(id, { signal });
    }
  }

  /** Commits or aborts participants. Returns those that have lost the work. */
  async #finish(
    found: Found,
    { commit, participants }: NonNullable<RecoveryStep["finish"]>,
    { reachable, failures }: Sweep,
  ): Promise<string[]> {
    const { xid, fields: { id }, finished } = found;
    const verb = commit ? "commit" : "abort";
    const lost: string[] = [];
    const errors: unknown[] = [];
    await Promise.all(
      participants.filter((it) => !finished.has(it)).map(async (name) => {
        try {
          await reachable.get(name)!.finish(verb, branchXid(xid, name));
          this.#setup.host.mark?.("transaction.branchRecovered");
          finished.add(name);
        } catch (error) {
          if (commit && isWorkLost(error)) return void lost.push(name);
          errors.push(error);
          if (this.#setup.host.now() - this.#sightings.get(id)!.firstMs < overdueMs) return;
          const reason = `the ${verb} of ${id} fails: ${textOf(error)}`;
          failures.set(name, { transaction: id, reason });
        }
      }),
    );
    if (errors.length > 0) throw errors[0];
    found.prepared = [];
    return lost;
  }

  #isAbandoned({ id, coordinator }: GlobalXid, { down }: Sweep): boolean {
    const { self, isOwn, isGone } = this.#setup;
    if (coordinator === self) return !isOwn(id);
    return down.has(coordinator) || isGone(coordinator);
  }

  async #hasCommitted({ xid, fields }: Found, { reachable }: Sweep): Promise<boolean> {
    const answers = await Promise.allSettled(
      [...reachable].map(([name, it]) =>
        it.hasCommitted(branchXid(xid, name), fields.receipts.get(xidTag(name)))
      ),
    );
    return answers.some((it) => it.status === "fulfilled" && it.value === true);
  }

  #finished({ id, coordinator }: GlobalXid, outcome: string): void {
    const { host } = this.#setup;
    this.recovered++;
    this.#log.say("info", "Recovered a transaction", { transaction: id, coordinator, outcome });
    host.emit(tookOver, { from: coordinator, kind: "transactions", name: id, to: outcome });
  }

  #report(error: unknown, fields: Record<string, string>): void {
    if (this.#setup.signal.aborted) return;
    const all = { ...fields, ...errorFields(error) };
    this.#log.say("warn", "Transaction recovery failed and will be retried", all);
  }
}

/** Returns the next step for a transaction. It asks the deciding shard, if this node leads that. */
async function nextStep(
  { xid, fields }: Found,
  { reachable }: Sweep,
  view: RecoveryView,
): Promise<RecoveryStep> {
  const { record, isAbandoned, waitedMs } = view;
  const decider = deciderOf(fields.history);
  if (decider === undefined) return recoveryStep(view);
  const { name, lineage } = decider;
  if (reachable.values().some((it) => it.hasReplaced(lineage))) {
    return shardRecoveryStep(view, name, "aborted");
  }
  if (record === undefined && !isAbandoned && waitedMs < coordinatorGraceMs) return {};
  const aborts = isAbandoned || waitedMs >= deciderGraceMs;
  const decision = await reachable.get(name)?.decisionOf(branchXid(xid, name), aborts);
  return shardRecoveryStep(view, name, decision);
}

/** Corrects a record that lists a participant as lost although this node has found its work. */
function withoutFound(record: TransactionRecord, { prepared, finished }: Found): TransactionRecord {
  const lost = record.lost?.filter((it) => !prepared.includes(it) && !finished.has(it));
  return { ...record, lost };
}
