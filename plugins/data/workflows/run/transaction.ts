/**
 * Runs a `run.transaction` step, which takes effect exactly once.
 *
 * If the step's result were stored after its commit, a crash in between would repeat it. So the
 * result is written inside the transaction, to a session of its own, the _commit row_. Each attempt
 * first locks and reads that row. It thereby waits for an earlier attempt that is prepared, and
 * returns the stored result if one has committed.
 *
 * The row accepts only calls with a fencing token that the run's current host has issued. So a
 * former host can start no further attempt.
 */
import {
  backOff,
  CallError,
  codeOf,
  type Host,
  MycnetError,
  onAbort,
  partsOf,
  type StepContext,
  type TransactionBodyContext,
  type Transactions,
} from "../../../../core/mod.ts";
import { isCommitUnknown } from "../../../shared/calls/unknown_outcome.ts";
import { missingPlugin } from "../../../shared/node/missing_plugin.ts";
import type { StagedContext } from "../../shards/engines/engine.ts";
import { type AttemptEnd, attemptsOf, failureOf } from "./failures.ts";
import { encodeResult, type Task, type TaskOwner } from "./task.ts";

const polls = { initial: 20, cap: 1000, least: 0.5 };
/** How often `untilApplied` asks before it gives up. */
const maxPolls = 40;

/**
 * The commit row of a step. The step and its undo share it, and differ in their idempotency `key`.
 */
interface CommitRow {
  readonly key: string;
  readonly transaction: string;
  readonly value: Uint8Array | undefined;
}

/** An attempt, with what it has learnt so far, which decides the meaning of an error. */
interface AttemptState {
  /** The fencing token of its calls to the commit row. */
  readonly token: string;
  /** The idempotency key of the step or its undo. */
  readonly key: string;
  /** It is `unknown` after an attempt without an answer, until the commit row has been read. */
  earlierAttempts: "unknown" | "committed" | "uncommitted";
  isEncodingResult: boolean;
  /** Why the commit row could not be written. */
  rowError?: unknown;
}

/**
 * Answers a step's call to its commit row: without `row` it reads it, and otherwise replaces it.
 */
export function answerCommit(
  tokens: ReadonlySet<string>,
  request: { readonly token?: string; readonly row?: unknown } | null,
  context: StagedContext<unknown>,
): unknown {
  if (!tokens.has(request?.token!)) throw new CallError("conflict", "the run has left its host");
  if (request!.row === undefined) return context.state;
  context.state = request!.row;
}

/** Runs one attempt. */
export async function runTransaction(
  owner: TaskOwner,
  task: Task,
  { idempotencyKey: key, signal }: StepContext,
): Promise<AttemptEnd> {
  const { host, commitTokens, transactions: [transactions] } = owner.workflow.parts;
  const token = host.id();
  const state: AttemptState = {
    token,
    key,
    earlierAttempts: task.progress.isUncertain ? "unknown" : "uncommitted",
    isEncodingResult: false,
  };
  const body = (tx: TransactionBodyContext) => workOnce(owner, task, state, tx);
  commitTokens.add(token);
  using _fence = onAbort(signal, () => commitTokens.delete(token));
  try {
    if (!transactions) {
      throw missingPlugin("transactions", "the transactions plugin is not running");
    }
    const row = await transactions.run(body, { signal, timeout: task.spec.options?.timeout });
    if (state.earlierAttempts !== "uncommitted") {
      await untilApplied(host, transactions, row.transaction, signal);
    }
    return { kind: "completed", value: row.value };
  } catch (thrown) {
    return failureOfTransaction(thrown, state);
  } finally {
    commitTokens.delete(token);
  }
}

/** The transaction's body: returns an earlier attempt's commit row, or works and writes the row. */
async function workOnce(
  { workflow, store, record }: TaskOwner,
  task: Task,
  state: AttemptState,
  tx: TransactionBodyContext,
): Promise<CommitRow> {
  const { token, key } = state;
  const { type } = workflow.parts.connection.clientOf(workflow.name);
  const { commit: callRow } = tx.session(type, store.commitKey(record, task.step.index));
  const earlier = await callRow({ token }) as CommitRow | null;
  state.earlierAttempts = earlier?.key === key ? "committed" : "uncommitted";
  if (state.earlierAttempts === "committed") return earlier!;
  // Attempts beyond the limit only check whether an earlier one has committed.
  if (task.progress.attempts > attemptsOf(task)) {
    throw new MycnetError("transaction_aborted", "the last attempt has not committed");
  }
  const result = await task.spec.work!(tx as never);
  state.isEncodingResult = true;
  const row = { key, transaction: tx.id, value: encodeResult(task, result) };
  state.isEncodingResult = false;
  // This is not awaited here: the transaction waits for it. During an await, a call that `work`
  // has left behind could fail, and would count as handled.
  callRow({ token, row }).catch((error: unknown) => {
    state.rowError = error;
  });
  return row;
}

/** Classifies a failed attempt. Only a possible commit makes its outcome `unknown`. */
function failureOfTransaction(thrown: unknown, state: AttemptState): AttemptEnd {
  const { earlierAttempts, isEncodingResult, rowError } = state;
  // The transaction wraps the error of the unawaited write. The original says more.
  const wrapsRowError = rowError !== undefined && partsOf(thrown, "cause").cause === rowError;
  const error = wrapsRowError ? rowError : thrown;
  const mayHaveCommitted = earlierAttempts !== "uncommitted" || isCommitUnknown(codeOf(error));
  if (mayHaveCommitted) return { kind: "unknown", error };
  // The result cannot be encoded, and that of another attempt would fail in the same way.
  if (isEncodingResult) return { kind: "fatal", error, needsOperator: true };
  // The transaction has not committed, whatever has become of a call in it.
  const failure = failureOf(error);
  return failure.kind === "unknown" ? { kind: "failed", error } : failure;
}

/** Waits until an earlier attempt's databases have its changes, which the next step may read. */
async function untilApplied(
  host: Host,
  transactions: Transactions,
  id: string,
  signal: AbortSignal,
): Promise<void> {
  for (let tries = 0; tries < maxPolls && !signal.aborted; tries++) {
    const pending = (await transactions.pending()).find((it) => it.id === id);
    // A session makes its readers wait until it has applied the commit, so only databases matter.
    if (pending === undefined || pending.participants.every((it) => it.startsWith("session/"))) {
      return;
    }
    await backOff(host, polls, tries, signal);
  }
  const message =
    `transaction ${id} has committed, but is not applied yet; see \`mycnet transactions\``;
  throw new MycnetError("transaction_incomplete", message);
}
