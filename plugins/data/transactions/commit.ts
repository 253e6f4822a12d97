/** Two-phase commit of one attempt, with its decision in the coordination store. */
import { branchXid, formatGlobalXid, type TransactionRecord } from "@mycnet/protocols/transactions";
import {
  backOff,
  codeOf,
  errorFields,
  type Host,
  MycnetError,
  raceTimeout,
  textOf,
} from "../../../core/mod.ts";
import type { Attempt, Branch } from "./attempt.ts";
import { abortedRecord, isWorkLost, receiptsOf } from "./failover.ts";
import type { History, TransactionRecords } from "./records.ts";

/** The least time for storing the decision, and again for applying it, in ms. */
export const completionMs = 5000;
/** How long an abort waits for its participants, in ms. Recovery handles the slower ones. */
const abortMs = 1000;
const retries = { initial: 20, cap: 500, least: 0.5 };

/** The remedy for an unknown outcome of a transaction that has an idempotency key. */
export const repeatRemedy = "Run it again with the same idempotency key.";

/** The dependencies of a commit. */
export interface CommitSetup {
  readonly host: Host;
  readonly records: TransactionRecords;
  /** The tag of the cluster's name. */
  readonly cluster: string;
  /** This node's id. */
  readonly self: string;
  /** Aborts when the plugin stops. */
  readonly signal: AbortSignal;
}

/** The steps of a commit. After a failed `prepare` or `decide`, the branches must be aborted. */
export interface CommitProtocol {
  prepare(): Promise<void>;
  /** Returns false if the attempt has certainly aborted. @throws `transaction_unknown`. */
  decide(): Promise<boolean>;
  commit(): Promise<void> | void;
}

interface OpenRecord {
  readonly history: History;
  readonly record: TransactionRecord;
  readonly revision: number;
}

/** The commit protocol of one attempt. */
export class TwoPhaseCommit implements CommitProtocol {
  readonly #setup: CommitSetup;
  readonly #attempt: Attempt;
  readonly #preparing = new Map<Branch, Promise<void>>();
  #open: OpenRecord | undefined;

  constructor(setup: CommitSetup, attempt: Attempt) {
    this.#setup = setup;
    this.#attempt = attempt;
  }

  /** Opens the record and prepares all branches. If this throws, call `abort`. */
  async prepare(): Promise<void> {
    const { records, cluster, self } = this.#setup;
    const attempt = this.#attempt;
    const { id, branches } = attempt;
    const receipts = receiptsOf(branches);
    try {
      const history = await attempt.race(records.history());
      const record: TransactionRecord = {
        state: "open",
        xid: formatGlobalXid({ cluster, id, history: history.id, coordinator: self, receipts }),
        participants: [...branches.keys()],
        timeoutMs: Math.ceil(attempt.deadline()),
      };
      const revision = await attempt.race(records.put(history, id, record));
      if (revision === undefined) {
        throw new MycnetError("conflict", "the coordination store was restored");
      }
      this.#open = { history, record, revision };
    } catch (error) {
      if (["conflict", "no_quorum", "lease_lost"].includes(codeOf(error)!)) attempt.retry(error);
      // Once this node knows the shards' primaries, one of them decides, and no record is needed.
      const hasOnlyShards = branches.values().every((it) => it.blocksReaders);
      if (codeOf(error) === "permission_denied" && hasOnlyShards) attempt.retry(error);
      throw error;
    }
    for (const [name, branch] of branches) {
      this.#preparing.set(branch, (async () => await branch.prepare(this.#xid(name)!))());
    }
    await attempt.race(Promise.all(this.#preparing.values()));
  }

  /**
   * Stores the decision to commit.
   * @returns false if the transaction has certainly aborted; call `abort` then.
   * @throws `transaction_unknown`, after which recovery finishes the transaction.
   */
  async decide(): Promise<boolean> {
    const { host, records, signal } = this.#setup;
    const { id } = this.#attempt;
    const { history, record, revision } = this.#open!;
    const committed: TransactionRecord = { ...record, state: "committed" };
    const untilMs = host.now() + Math.max(completionMs, this.#attempt.deadline());
    const options = () => ({ timeout: Math.max(1, untilMs - host.now()) });
    let cause: unknown;
    for (let failures = 0; this.#mayTry(failures, untilMs); failures++) {
      try {
        if (await records.replace(history, id, revision, committed, options())) return true;
        if (failures === 0) return false;
        if ((await records.read(id, options())).records.get(id)?.record?.state === "committed") {
          return true;
        }
        // An earlier write may have succeeded, and recovery may have committed and deleted it.
        break;
      } catch (error) {
        cause = error;
        await backOff(host, retries, failures, signal);
      }
    }
    this.#releaseAll();
    throw new MycnetError(
      "transaction_unknown",
      `the outcome of transaction ${id} is unknown: the coordination store did not confirm the ` +
        `commit (${textOf(cause)})`,
      { cause, remedy: this.#attempt.hasKey ? repeatRemedy : undefined },
    );
  }

  /** Commits all branches. @throws `transaction_incomplete` if a reader could miss the commit. */
  async commit(): Promise<void> {
    const { host } = this.#setup;
    const { id, branches } = this.#attempt;
    const limitMs = Math.max(completionMs, this.#attempt.deadline());
    const untilMs = host.now() + limitMs;
    const unfinished = new Map<string, unknown>(branches.keys().map((it) => [it, "no response"]));
    const commitOne = async ([name, branch]: [string, Branch]) => {
      for (let failures = 0; this.#mayTry(failures, untilMs); failures++) {
        try {
          await branch.commit(this.#xid(name)!);
          return void unfinished.delete(name);
        } catch (error) {
          unfinished.set(name, error);
          if (branch.blocksReaders || isWorkLost(error)) return;
          await backOff(host, retries, failures, this.#setup.signal);
        }
      }
    };
    await raceTimeout<unknown>(host, limitMs, Promise.all([...branches].map(commitOne)), () => {});
    this.#releaseAll();
    if (unfinished.size === 0) return this.#deleteRecord();
    if (branches.values().some((it) => it.isRevertible)) await this.#recordProgress(unfinished);
    const lost = unfinished.values().find(isWorkLost);
    if (lost !== undefined) {
      const message = `transaction ${id} has committed, but ${lost.message}`;
      throw new MycnetError("transaction_incomplete", message, { remedy: lost.remedy });
    }
    for (const [name, cause] of unfinished) {
      if (branches.get(name)!.blocksReaders) continue;
      throw new MycnetError(
        "transaction_incomplete",
        `transaction ${id} has committed, but "${name}" has not applied it yet: ${textOf(cause)}`,
        { cause },
      );
    }
  }

  /**
   * Aborts all branches. The decision to commit must not have been stored. Never throws.
   * @returns false if a branch had lost its locks, or has not confirmed what the body read.
   */
  async abort(): Promise<boolean> {
    const { host, records } = this.#setup;
    const { id, branches } = this.#attempt;
    let heldLocks = true;
    const unconfirmed = new Set(branches.keys());
    const isRecorded = this.#open !== undefined && abortedRecord(this.#open.record) !== undefined;
    if (!isRecorded) this.#deleteRecord();
    const briefly = (work: Promise<unknown>) => raceTimeout(host, abortMs, work, () => {});
    const aborts = [...branches].map(async ([name, branch]) => {
      const abort = async () => {
        if (!await branch.abort(this.#xid(name))) heldLocks = false;
        unconfirmed.delete(name);
      };
      if (branch.blocksReaders) return await this.#logFailure(name, abort);
      // An abort that overtook its prepare would leave the work to recovery.
      const preparing = this.#preparing.get(branch);
      if (preparing !== undefined) await briefly(preparing.catch(() => {}));
      await briefly(this.#logFailure(name, abort));
      await this.#logFailure(name, () => branch.release?.());
    });
    await briefly(Promise.all(aborts));
    if (isRecorded) {
      const { history, record } = this.#open!;
      // If this fails, recovery aborts the open record.
      records.put(history, id, abortedRecord({ ...record, participants: [...unconfirmed] }))
        .catch(() => {});
    }
    return heldLocks && !unconfirmed.values().some((it) => branches.get(it)!.decider?.hasSucceeded);
  }

  /** Stores which participants have committed. After a failover, recovery could not verify that. */
  async #recordProgress(unfinished: ReadonlyMap<string, unknown>): Promise<void> {
    const { records } = this.#setup;
    const { id } = this.#attempt;
    const options = { timeout: abortMs };
    await this.#logFailure("", async () => {
      const view = await records.read(id, options);
      const { record, revision = 0 } = view.records.get(id) ?? {};
      if (record?.state !== "committed") return;
      const participants = record.participants.filter((it) => unfinished.has(it));
      const lost = participants.filter((it) => isWorkLost(unfinished.get(it)));
      await records.replace(view.history, id, revision, { ...record, participants, lost }, options);
    });
  }

  /** A stopping node still makes the first try. */
  #mayTry(failures: number, untilMs: number): boolean {
    const { host, signal } = this.#setup;
    return failures === 0 || (host.now() < untilMs && !signal.aborted);
  }

  #xid(participant: string): string | undefined {
    return this.#open && branchXid(this.#open.record.xid, participant);
  }

  #deleteRecord(): void {
    if (this.#open === undefined) return;
    // Recovery deletes the record if this fails.
    this.#setup.records.put(this.#open.history, this.#attempt.id, undefined).catch(() => {});
  }

  #releaseAll(): void {
    for (const [name, { release }] of this.#attempt.branches) {
      if (release !== undefined) void this.#logFailure(name, release);
    }
  }

  async #logFailure(participant: string, work: () => unknown): Promise<void> {
    try {
      await work();
    } catch (error) {
      const fields = { transaction: this.#attempt.id, participant, ...errorFields(error) };
      this.#setup.host.log.debug("Could not end a transaction's branch", fields);
    }
  }
}
