/** Adds up the steps of an undo, for programs and the command line. */
import { MycnetError, type UndoReport } from "../../../core/mod.ts";
import { eachPage } from "../shards/paging.ts";

const maxNamed = 1000;

/** The outcome of a part of an undo. */
export type UndoCounts = Omit<UndoReport, "id" | "mayBeIncomplete"> & {
  /** The lowest position of the changes that it has found. */
  readonly firstPosition: number;
  /** An operation with a change below this position may have had others that have expired. */
  readonly completeFrom: number;
};

/** The counts of an undo that has not begun. */
export const noUndoCounts: UndoCounts = {
  undone: 0,
  unchanged: 0,
  skipped: 0,
  skippedKeys: [],
  failed: 0,
  failures: [],
  restoredTimers: 0,
  overdueTimers: 0,
  unknownTimers: 0,
  firstPosition: Number.MAX_SAFE_INTEGER,
  completeFrom: 0,
};

/** What a few seconds of an undo have done. */
export interface UndoStep extends UndoCounts {
  readonly id: string;
  /** Where the next step starts. Undefined at the end. */
  readonly next: string | undefined;
}

/** Returns the sum of two counts. */
export function addUndoCounts(a: UndoCounts, added: Partial<UndoCounts>): UndoCounts {
  const b = { ...noUndoCounts, ...added };
  return {
    undone: a.undone + b.undone,
    unchanged: a.unchanged + b.unchanged,
    skipped: a.skipped + b.skipped,
    skippedKeys: [...a.skippedKeys, ...b.skippedKeys].slice(0, maxNamed),
    failed: a.failed + b.failed,
    failures: [...a.failures, ...b.failures].slice(0, maxNamed),
    restoredTimers: a.restoredTimers + b.restoredTimers,
    overdueTimers: a.overdueTimers + b.overdueTimers,
    unknownTimers: a.unknownTimers + b.unknownTimers,
    firstPosition: Math.min(a.firstPosition, b.firstPosition),
    completeFrom: Math.max(a.completeFrom, b.completeFrom),
  };
}

function reportOf(id: string, { firstPosition, completeFrom, ...counts }: UndoCounts): UndoReport {
  return { id, ...counts, mayBeIncomplete: firstPosition < completeFrom };
}

/** Runs all steps. @throws `not_found` if they have found no change with the id `target`. */
export async function runUndo(
  target: string,
  step: (after: string) => Promise<UndoStep>,
  onProgress?: (report: UndoReport) => void,
): Promise<UndoReport> {
  let counts = noUndoCounts;
  let report = reportOf("", counts);
  for await (const page of eachPage(step)) {
    counts = addUndoCounts(counts, page);
    report = reportOf(page.id, counts);
    onProgress?.(report);
  }
  if (report.undone + report.unchanged + report.skipped + report.failed > 0) return report;
  throw new MycnetError(
    "not_found",
    `the history has no change with the id ${JSON.stringify(target)}`,
    {
      remedy:
        "`mycnet sessions history` shows the ids of a session's changes that have not expired.",
    },
  );
}
