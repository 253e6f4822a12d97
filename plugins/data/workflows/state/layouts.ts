/**
 * The stored fields of runs and steps. Each field's number is its bit in the row's mask of present
 * fields. The numbers never change, and a new field takes the next.
 */
import type { Bundling } from "../../shards/engines/engine.ts";
import { RowLayout } from "../../shards/engines/row_layout.ts";
import { type EncodedRun, fromEncodedRun, toEncodedRun } from "./encoded_run.ts";
import type { RunRecord, StepRecord } from "./records.ts";

/** Also converts a run's inbox, whose entries are stored as tuples. */
class RunLayout extends RowLayout<RunRecord> {
  override pack(run: unknown): unknown[] {
    return super.pack(toEncodedRun(run as RunRecord));
  }

  override unpack(packed: readonly unknown[]): RunRecord {
    return fromEncodedRun(super.unpack(packed) as EncodedRun);
  }
}

export const runLayout: RowLayout<RunRecord> = new RunLayout("run/", {
  id: 0,
  number: 1,
  seed: 2,
  version: 3,
  input: 4,
  startedAt: 5,
  startedBy: 6,
  state: 7,
  changedAt: 8,
  entry: 9,
  ending: 10,
  wakesAt: 11,
  trace: 12,
  parent: 13,
  reason: 14,
  inbox: 15,
  signalKeys: 16,
  retriedAfter: 17,
  losses: 18,
  mayRepeat: 20,
  hasLostSteps: 19,
  continuedAt: 21,
  hasEvents: 22,
  publishedTurn: 23,
  redoneTurns: 24,
  emittingSteps: 25,
  requestId: 26,
  inputFields: 27,
  isInputUnparsed: 28,
  signalFields: 29,
  startDigest: 30,
});

export const stepLayout: RowLayout<StepRecord> = new RowLayout<StepRecord>("step/", {
  name: 0,
  kind: 1,
  index: 2,
  startedAt: 3,
  after: 4,
  attempts: 5,
  node: 6,
  endedAt: 7,
  order: 8,
  value: 9,
  literals: 10,
  hasUndo: 11,
  dueAt: 12,
  error: 13,
  failures: 14,
  isUncertain: 15,
  isStuck: 16,
  isLate: 17,
  undo: 18,
  round: 19,
  retries: 20,
  target: 21,
  inputSum: 22,
  sent: 23,
  reply: 24,
  losses: 25,
  watchEpoch: 29,
  ticket: 30,
  isWaiting: 26,
  isLost: 27,
  change: 28,
  earlier: 31,
});

/**
 * These rows are bundled, by their stem:
 * - ten steps of a run;
 * - the index entries of the runs that began to run in the same 1.3 s;
 * - those of the runs that completed in the same 36 ms. This span is shorter because such entries
 *   stay, and each new member rewrites its whole bundle.
 */
export const runBundling: Bundling = {
  // A step's key without its last digit, or an entry's 11-digit time without its last two or one.
  stem: /^\d+\/(?:step\/\d+\.\d*(?=.$)|running\/\w{9}|completed\/\w{10})/,
  first: /\/step\/.*0$/,
};

export const layouts: readonly RowLayout<unknown>[] = [stepLayout, runLayout];
