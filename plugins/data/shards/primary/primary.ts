/**
 * The contract between the runtime and the code of a type ({@linkcode TypeCode}), which is either
 * sessions or an engine. When this node becomes a shard's primary, the runtime builds a {@linkcode
 * PrimaryBase}, and the type's code returns a {@linkcode CallRunner} for that term.
 *
 * The file also has the checks and waits that the handlers of requests share.
 */
import type { SessionRecord } from "@mycnet/protocols/sessions";
import {
  CallError,
  type ChangesInput,
  type DirectRead,
  MycnetError,
  raceTimeout,
  type SessionCall,
  type SessionCallContext,
} from "../../../../core/mod.ts";
import type { SessionImage } from "../../../shared/backup/blocks.ts";
import type { Outbox } from "../outbox/outbox.ts";
import type { CopyReader } from "../reads/copy_reader.ts";
import type { DamagedRows, RepairSteps } from "../repair/damaged_rows.ts";
import type { ShardRepair } from "../repair/shard_repair.ts";
import type { CutRows } from "../store/mod.ts";
import { restoreProblem } from "../term/restore_state.ts";
import type { Counters, ShardType } from "../term/shard_type.ts";
import type { FollowedRow, Subscriptions } from "../term/subscriptions.ts";
import type { Term } from "../term/term.ts";
import type { ShardParticipant } from "../transactions/shard_participant.ts";
import type { TransactionRunner } from "../transactions/staging.ts";

/** How long one request waits for a handler or transaction, in ms. Its sender asks again. */
export const lockWaitMs = 5000;
/**
 * How long a read waits for prepared transactions, in ms. One that is in doubt must not block it.
 */
const outcomesMs = 5000;

/** What the runtime gives every primary. */
export interface PrimaryBase<Type extends ShardType = ShardType> {
  readonly type: Type;
  readonly term: Term;
  readonly cut: CutRows;
  readonly subscriptions: Subscriptions;
  readonly outbox: Outbox;
  readonly participant: ShardParticipant;
  readonly counters: Counters;
  /** Checks whether a backup or restore is still running. */
  readonly isRunning: (run: number) => Promise<boolean>;
}

/** Runs the calls of a type during one term: those of sessions, or of an engine. */
export interface CallRunner extends TransactionRunner {
  /** Runs a call from outside a transaction, and answers once its outcome is committed. */
  call(method: string, input: unknown, context: SessionCallContext): Promise<unknown>;
  /** See `SessionAdmission`. Default: false. */
  mayRunAhead?(method: string, call: SessionCall): boolean;
  hasResult?(method: string, call: SessionCall): Promise<boolean>;
  /** See `ShardEngine.stateOf`. */
  stateOf?(key: string): Promise<Uint8Array | undefined> | undefined;
  /** Answers `changesMethod`, for a type that has it. */
  changes?(input: ChangesInput, context: SessionCallContext): AsyncIterable<unknown>;
  /** Returns the row whose events a subscriber of a key gets. Default: the key's record. */
  followedRow?(key: string): FollowedRow | undefined;
  /** True if a record's life has ended, so that no read may return it. Default: false. */
  hasExpired?(record: SessionRecord): boolean;
  /** Returns a record of an older `stateVersion` as this host would store it. */
  migrate?(key: string, record: SessionRecord): Promise<SessionRecord>;
  /** Returns a record as the records that a backup holds for it. Default: itself. */
  imagesOf?(image: SessionImage): SessionImage[];
  /** True if a restore would overwrite nothing of value. Default: if there is no record. */
  isEmpty?(): boolean;
  /** Makes the records consistent with each other after an accepted loss. */
  repair(rows: DamagedRows, signal: AbortSignal): RepairSteps;
}

/** A shard's primary. */
export interface Primary<
  Type extends ShardType = ShardType,
  Runner extends CallRunner = CallRunner,
> extends PrimaryBase<Type> {
  readonly runner: Runner;
  readonly repair: ShardRepair;
}

/** The code of a hosted type. */
export interface TypeCode<Type extends ShardType = ShardType> {
  readonly type: Type;
  /** Orders the deploys of the type. Shards prefer the hosts with the highest. */
  version(): number;
  /** See `SessionAdmission`. Default: false. */
  isPipelined?(method: string, call: SessionCall): boolean;
  /** True if a call adds work, and so is refused for lack of memory. */
  addsWork(method: string, call: SessionCall): boolean;
  /** Runs a read-only call on a backup. Returns undefined if its method needs the primary. */
  readCopy?(
    reader: CopyReader,
    method: string,
    input: unknown,
    context: SessionCallContext,
  ): Promise<unknown> | undefined;
  /** See `SessionAdmission.getAtOnce`. */
  getAtOnce?(reader: CopyReader, key: string, mayWait: boolean): DirectRead;
  /** Called when this node becomes a shard's primary. Work starts with `TermPart.resume`. */
  start(primary: PrimaryBase<Type>): CallRunner;
}

/** @throws `unavailable` if the shard is moving, or being restored or repaired. */
export function checkServing({ type, term, repair }: Primary): void {
  if (!term.isOpen) throw term.notOwner(false);
  if (term.needsRepair) throw new MycnetError("unavailable", repair.problem!);
  if (term.restore.phase === "open") return;
  throw new MycnetError("unavailable", restoreProblem(type.name, term.restore)!);
}

/**
 * Like `checkServing`, but allows reads while a resharding waits for the shard's handlers to end.
 */
export function checkReadable(primary: Primary): void {
  if (!primary.term.isDraining) checkServing(primary);
}

/**
 * Waits until the committed rows have every change that was answered before. For prepared
 * transactions, it waits at most `outcomesMs`.
 */
export async function untilCurrent(primary: Primary): Promise<void> {
  const { type, term, participant } = primary;
  await raceTimeout<unknown>(type.host, outcomesMs, participant.outcomes.all(), () => {});
  await term.confirmRead();
  checkReadable(primary);
}

/** Returns the error for a lock that was not free in time. */
export function busy(what: string): CallError {
  const message = `${what} is held by a handler, or by a transaction (\`mycnet transactions\`)`;
  return new CallError("unavailable", message);
}

/** A class, since V8 is slow to create a literal with a computed method. */
class HeldLock implements Disposable {
  readonly #term: Term;
  readonly #key: string;

  constructor(term: Term, key: string) {
    this.#term = term;
    this.#key = key;
  }

  [Symbol.dispose](): void {
    this.#term.locks.release(this.#key);
  }
}

/** Takes a key's lock if it is free. */
export function tryLockKey({ term }: Primary, key: string): Disposable | undefined {
  if (term.locks.isHeld(key)) return undefined;
  term.locks.acquire(key);
  return new HeldLock(term, key);
}

/**
 * Takes a key's lock, in line with its calls. @throws `unavailable` after {@linkcode lockWaitMs}.
 */
export async function lockKey({ term }: Primary, key: string): Promise<Disposable> {
  const turn = term.locks.acquire(key);
  if (turn !== undefined) {
    await term.beforeDeadline(turn, lockWaitMs, () => {
      // The place in line cannot be given up, so the lock is passed on.
      turn.then(() => term.locks.release(key));
      return busy("the session");
    });
  }
  return new HeldLock(term, key);
}
