/**
 * The decisions of recovery in two-phase commit with presumed abort.
 *
 *     absent --coordinator--> open --coordinator--> committed --all have committed--> absent
 *                              +--anyone--> absent, which means aborted
 *
 * A restore of the coordination store may have lost any of these steps, so for a transaction from
 * an earlier history, neither `open` nor an absent record says anything about the outcome:
 *
 *     absent, open --> doubt --a participant has committed, or an operator--> committed
 *                        +--an operator--> aborted
 *
 * A failover can revert a database to before a commit. An abort therefore keeps its record, in the
 * state `aborted`, until such participants have confirmed it. Work that they hold without a record
 * is in doubt too.
 *
 * If a shard holds the decision, a record exists only during recovery, and carries a participant's
 * question and that shard's answer. The shard keeps its decision until the record lists no other
 * participant, so the loss of a record only causes the question to be asked again:
 *
 *     absent --a participant--> open --no answer--> doubt
 *     absent, open, doubt --the deciding shard--> committed or aborted --all have finished--> absent
 */

/** How long recovery leaves a decided transaction to a coordinator that seems alive, in ms. */
export const coordinatorGraceMs = 2000;

/** How long a deciding shard leaves an undecided transaction to such a coordinator, in ms. */
export const deciderGraceMs = 10_000;

/** How long a deciding shard may leave a question unanswered before it counts as doubt, in ms. */
const unansweredMs = 30_000;

/** How long the resolution of a doubt is kept for participants that were down, in ms. */
export const resolutionRetentionMs: number = 7 * 24 * 3600 * 1000;

/** How often the time for which a resolution has been kept is stored, in ms. */
const retentionStepMs = 3600 * 1000;

/** A transaction's record in the coordination store. */
export interface TransactionRecord {
  /** The state of the decision. */
  readonly state: "open" | "committed" | "doubt" | "aborted";
  /** The global xid. */
  readonly xid: string;
  /** The participants that are not known to have finished. */
  readonly participants: readonly string[];
  /** How long the coordinator may take to decide, in ms. */
  readonly timeoutMs: number;
  /** When a doubt was resolved, in wall-clock ms. */
  readonly resolvedAt?: number | undefined;
  /** For how long the resolution has been kept, in ms of monotonic time. */
  readonly keptMs?: number | undefined;
  /** Those of `participants` that may have lost committed work, and wait for an operator. */
  readonly lost?: readonly string[] | undefined;
}

/** One node's knowledge of a transaction. */
export interface RecoveryView {
  /** The global xid. */
  readonly xid: string;
  /** The record, read after `prepared` was listed. */
  readonly record: TransactionRecord | undefined;
  /** False if the transaction belongs to another history of the coordination store. */
  readonly isCurrent: boolean;
  /** True if the coordinator seems to have failed. This affects only how soon recovery acts. */
  readonly isAbandoned: boolean;
  /** How long this node has known the transaction, in ms. */
  readonly waitedMs: number;
  /** The wall-clock time, in ms. */
  readonly wallMs: number;
  /** The participants that this node can reach. */
  readonly reachable: ReadonlySet<string>;
  /** Those of them that have the transaction prepared. */
  readonly prepared: readonly string[];
  /** True if one of them is known to have committed it. */
  readonly hasCommitted: boolean;
  /** How long this node has seen the record unchanged, or absent, in ms. */
  readonly unchangedMs?: number | undefined;
  /** The participants that a failover can revert to before a commit. */
  readonly revertible?: readonly string[] | undefined;
}

/** The next step of recovery: first `finish`, then `write`. An empty step means waiting. */
export interface RecoveryStep {
  /** The participants to commit or abort. */
  readonly finish?: { readonly commit: boolean; readonly participants: readonly string[] };
  /** The record to store by compare-and-set. An undefined record deletes it. */
  readonly write?: { readonly record: TransactionRecord | undefined };
  /** Set if the write ends the transaction, which happens on one node only. */
  readonly outcome?: "committed" | "aborted" | undefined;
}

/** Returns the next step of recovery for a transaction. */
export function recoveryStep(view: RecoveryView): RecoveryStep {
  const { record, isAbandoned, waitedMs, prepared, unchangedMs = 0, revertible = [] } = view;
  if (record === undefined && view.isCurrent) {
    if (prepared.some((it) => revertible.includes(it))) {
      // The list may be older than the commit, so the work has to be listed again.
      return unchangedMs >= coordinatorGraceMs ? trackDoubt(view) : {};
    }
    return prepared.length === 0 ? {} : { finish: { commit: false, participants: prepared } };
  }
  if (record?.state === "open" && view.isCurrent) {
    if (!isAbandoned && waitedMs < record.timeoutMs) return {};
    if (revertible.length === 0) return { write: { record: undefined }, outcome: "aborted" };
    return { write: { record: { ...record, state: "aborted", participants: revertible } } };
  }
  const isDue = isAbandoned || waitedMs >= coordinatorGraceMs;
  if (record?.state === "committed" || record?.state === "aborted") {
    return isDue ? finishDecided(view, record) : {};
  }
  return isDue ? trackDoubt(view) : {};
}

/**
 * Returns the next step of recovery for a transaction whose decision the shard `decider` holds.
 * @param decision that shard's answer, if this node has it: the other participants of a commit.
 */
export function shardRecoveryStep(
  view: RecoveryView,
  decider: string,
  decision: readonly string[] | "aborted" | undefined,
): RecoveryStep {
  const { xid, record, unchangedMs = 0 } = view;
  const listed = record?.participants ?? [];
  const prepared = view.prepared.filter((it) => it !== decider);
  const reachable = view.reachable.difference(new Set([decider]));
  const others = { ...view, prepared, reachable };
  const answer = (state: "committed" | "aborted", names: readonly string[]): RecoveryStep => (
    { write: { record: { state, xid, participants: [...new Set(names)], timeoutMs: 0 } } }
  );
  const isAnswered = record?.state === "committed" && listed.includes(decider);
  if (typeof decision === "object" && !isAnswered) {
    return answer("committed", [...decision, decider]);
  }
  if (record?.state === "committed") {
    return finishDecided(listed.every((it) => it === decider) ? view : others, record);
  }
  if (record?.state === "aborted") {
    // The shard also answers so after a commit that all have applied.
    const step = finishDecided(others, record);
    return prepared.length > 0 ? step : { ...step, outcome: undefined };
  }
  if (decision === "aborted" && listed.length + prepared.length > 0) {
    return answer("aborted", [...listed, ...prepared]);
  }
  const isOverdue = record !== undefined && unchangedMs >= unansweredMs;
  return trackDoubt(others, record?.state === "doubt" || isOverdue ? "doubt" : "open");
}

function finishDecided(view: RecoveryView, record: TransactionRecord): RecoveryStep {
  const { reachable, prepared, wallMs, unchangedMs } = view;
  const own = record.participants.filter((it) => reachable.has(it) && !record.lost?.includes(it));
  const left = record.participants.filter((it) => !own.includes(it));
  const participants = [...new Set([...own, ...prepared])];
  const commit = record.state === "committed";
  // The wall clock alone cannot end the retention, because it may have jumped on one node.
  const keptMs = (record.keptMs ?? 0) + (unchangedMs ?? Infinity);
  const isKept = record.resolvedAt !== undefined &&
    (wallMs < record.resolvedAt + resolutionRetentionMs || keptMs < resolutionRetentionMs);
  const finish = participants.length === 0 ? undefined : { commit, participants };
  if (own.length === 0) {
    if (left.length > 0) return { finish };
    if (!isKept) return { finish, write: { record: undefined } };
    if ((unchangedMs ?? 0) < retentionStepMs) return { finish };
    return { finish, write: { record: { ...record, keptMs } } };
  }
  if (left.length > 0) return { finish, write: { record: { ...record, participants: left } } };
  return {
    finish,
    write: { record: isKept ? { ...record, participants: [] } : undefined },
    outcome: commit ? "committed" : "aborted",
  };
}

/** Keeps the record's participants equal to those that have the transaction prepared. */
function trackDoubt(view: RecoveryView, state: "doubt" | "open" = "doubt"): RecoveryStep {
  const { xid, record, reachable, prepared } = view;
  const before = record?.participants ?? [];
  const participants = [...before.filter((it) => !reachable.has(it)), ...prepared];
  if (participants.length === 0) {
    return record === undefined ? {} : { write: { record: undefined } };
  }
  const doubt: TransactionRecord = { state, xid, participants, timeoutMs: 0 };
  if (view.hasCommitted) {
    return { write: { record: { ...doubt, state: "committed", resolvedAt: view.wallMs } } };
  }
  const isSame = record?.state === state && participants.length === before.length &&
    participants.every((it) => before.includes(it));
  return isSame ? {} : { write: { record: doubt } };
}
