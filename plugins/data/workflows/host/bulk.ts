/**
 * Applies a bulk action to one page of a shard's runs, and deletes single runs.
 *
 * A page is bounded by its entries, its changes and its time, so that the shard's other work goes
 * on. It is smaller if the action wakes runs while the shard is _busy_, with little room for more.
 */
import { CallError, codeOf } from "../../../../core/mod.ts";
import { type BulkPage, type BulkRequest, isInProgress, numberAt } from "../requests/bulk_wire.ts";
import { isFinished, type RunRecord } from "../state/records.ts";
import { authorizeMethod, type Call, labelOf } from "./call.ts";
import { maxRunning, type ShardRuns } from "./shard_runs.ts";

/** The most index entries of a page. */
const pageEntries = 500;
/** The most runs that a page changes, and the most while the shard is busy. */
const pageChanges = { idle: 50, busy: 5 } as const;
/** A page ends after this time, in ms, because a run may have thousands of steps. */
const pageMs = 10;
/** A shard is busy if a run has waited for its turn for this long, in ms. */
const overdueMs = 1000;

/** Deletes a finished run. Returns false if there is none. @throws `conflict`. */
export function deleteRun(call: Call, receipt: Call["context"] | undefined): boolean {
  const { runs, runs: { store }, id } = call;
  authorizeMethod(call, "delete");
  const run = runs.find(id);
  if (run === undefined) return false;
  if (!isFinished(run)) {
    throw new CallError("conflict", `${labelOf(call)} is ${run.state}, so it cannot be deleted`, {
      remedy: "Cancel it, and delete it when it has finished.",
    });
  }
  runs.startSweep(); // It deletes the steps.
  return store.atomically(() => {
    store.delete(run);
    return true;
  }, receipt);
}

/** Calls `change` with the id of each selected run of the next page. */
export function changePage(
  call: Call,
  request: BulkRequest,
  change: (id: string) => boolean,
): BulkPage {
  const { runs, context } = call;
  const { action } = request;
  authorizeMethod(call, action === "count" ? "list" : `${action}Many`);
  const page = changeUntilLimit(runs, request, change);
  // This stores only the call's result. The changes of one long run may exceed a log entry, so the
  // page is not atomic.
  return page.changed === 0 ? page : runs.store.atomically(() => page, context);
}

/** Ends a page at its limit of changes, time or entries. The last page has no `next`. */
function changeUntilLimit(
  runs: ShardRuns,
  request: BulkRequest,
  change: (id: string) => boolean,
): BulkPage {
  const { host } = runs.workflow.parts;
  const { action, state, after } = request;
  const wakesRuns = action === "retry" || (action === "cancel" && state !== "running");
  const isBusy = wakesRuns && hasLittleRoom(runs);
  const maxChanges = isBusy ? pageChanges.busy : pageChanges.idle;
  const endMs = host.now() + pageMs;
  const entries = runs.store.list(state, after, pageEntries);
  let matched = 0;
  let changed = 0;
  for (const [position, id] of entries) {
    if (isSelected(runs.find(id), position, request)) {
      matched++;
      const isChanged = tryChange(change, id);
      if (isChanged) changed++;
    }
    const isExhausted = changed >= maxChanges || host.now() >= endMs;
    if (isExhausted) return { matched, changed, next: position, isBusy };
  }
  if (entries.length !== pageEntries) return { matched, changed, next: undefined };
  const [lastPosition] = entries.at(-1)!;
  return { matched, changed, next: lastPosition };
}

function isSelected(run: RunRecord | undefined, position: string, request: BulkRequest): boolean {
  const { state, version, since = -Infinity, until = Infinity, bound } = request;
  if (run?.state !== state) return false;
  // Runs and index entries take rising numbers, and `bound` is the latest when the operation began.
  // Later ones are skipped, so that it ends. A run in progress gets a new entry whenever it wakes,
  // so for such a run the number from its start counts.
  const number = isInProgress(state) ? run.number : numberAt(position);
  return number <= bound && run.changedAt >= since && run.changedAt < until &&
    (version === undefined || run.version === version);
}

/** Returns false if the run's state does not allow the change. */
function tryChange(change: (id: string) => boolean, id: string): boolean {
  try {
    return change(id);
  } catch (error) {
    if (codeOf(error) === "conflict") return false;
    throw error;
  }
}

/** True if more woken runs would soon make the others wait for their turn. */
function hasLittleRoom({ store }: ShardRuns): boolean {
  const dueAt = store.first("waiting")?.at ?? Infinity;
  return store.meta.counts.running >= maxRunning / 2 || dueAt < store.time - overdueMs;
}
