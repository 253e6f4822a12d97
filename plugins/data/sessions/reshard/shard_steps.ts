/**
 * A primary's part in a resharding. An old shard goes from `closed`, in which it finishes its
 * running work, to `frozen`, in which its rows are read. A new shard is `loading` until the switch.
 *
 * The node that runs the resharding sends these requests in order:
 *
 * | to the     | requests                                                          |
 * |------------|-------------------------------------------------------------------|
 * | old shards | `checkReshardable`, `closeForPlan`, `drain`, `freeze`, `readRows` |
 * | new shards | `inherit`, `loadRows`, and after the switch `isRebuilt`           |
 *
 * A `plan` is the generation of the new shards. The phase is stored in `term.restore`, which
 * restores use too. An answer with `waitsFor` means "not yet", and the coordinator asks again.
 * `lineageInPlan` shows whether a shard has lost its data meanwhile.
 */
import { encode } from "@mycnet/protocols/codec";
import { eventFloor, eventFloorRow } from "@mycnet/protocols/sessions";
import { MycnetError, raceTimeout } from "../../../../core/mod.ts";
import { layoutId } from "../../../shared/shards/layout.ts";
import { outboxRowsAfter } from "../../shards/outbox/outbox_rows.ts";
import type { ShardHandlers } from "../../shards/primary/feature.ts";
import { checkServing, type Primary } from "../../shards/primary/primary.ts";
import { eventRows, resultRows } from "../../shards/rows/row_keys.ts";
import { groupRows, recordRows, type RowRange } from "../../shards/rows/row_order.ts";
import type { RestoreState } from "../../shards/term/restore_state.ts";
import { readStep, type StepLimits } from "../../shards/term/scan.ts";
import type { Term } from "../../shards/term/term.ts";
import type { TermPart } from "../../shards/term/term_part.ts";
import type { ReshardRequests, SentRow } from "./requests.ts";

/** The ranges of the rows that belong to a session, in key order. */
const copiedRows: readonly RowRange[] = [recordRows, eventRows, resultRows];
const pageLimits: StepLimits = { rows: 8192, bytes: 1024 * 1024 };
const entryBytes = 1024 * 1024;
/** A shard with more unflushed bytes delays its answer to `loadRows`, as backpressure. */
const loadedAheadBytes = 2 * entryBytes;
/** How long one request waits for running handlers, in ms. */
const handlersMs = 250;
/** More receipts would not fit into an answer. They expire soon after their calls' deadlines. */
const maxReceiptBytes = 2 * 1024 * 1024;
const eventFloors = "event floor";

/**
 * Passes the event floor on to the new shards. A new session numbers its events above that floor.
 */
export function eventFloorPart(term: Term): TermPart {
  return {
    leave: () => ({ [eventFloors]: eventFloor(term.read) }),
    inherit(left) {
      const floor = Math.max(...left(eventFloors).map(Number));
      if (floor > 0) term.write([{ key: eventFloorRow, value: encode(floor), due: 0 }]);
    },
  };
}

export const shardSteps: ShardHandlers<Primary, ReshardRequests> = {
  checkReshardable(primary) {
    const { type, term, outbox } = primary;
    checkCanClose(primary);
    term.copy.receipts.expire(type.host.wallTime());
    const facts = { keepsHistory: term.keepsHistory, receiptBytes: term.copy.receipts.bytes };
    if (outbox.warning === undefined) return term.answer(facts);
    throw new MycnetError("conflict", `"${type.name}" cannot be resharded: ${outbox.warning}`, {
      remedy: "Try again once they are delivered.",
    });
  },

  closeForPlan(primary, { plan }) {
    const { term, participant } = primary;
    if (term.restore.resharding !== plan) {
      checkCanClose(primary);
      term.setRestore({ phase: "closed", resharding: plan });
    }
    participant.dropUnprepared("its type is being resharded");
    return term.answer(undefined);
  },

  async drain(primary, { plan }) {
    const isDrained = phaseIn(primary, plan) !== "closed" || await becomesIdle(primary);
    return isDrained ? {} : { waitsFor: "a handler or a transaction" };
  },

  async freeze(primary, { plan }) {
    const { term } = primary;
    if (phaseIn(primary, plan) === "closed") {
      const isIdle = await becomesIdle(primary);
      const waitsFor = isIdle ? unfinishedWork(primary) : "a handler or a transaction";
      if (waitsFor !== undefined) return { waitsFor };
      if (phaseIn(primary, plan) === "closed") term.setRestore({ phase: "frozen" });
    }
    await term.answer(null); // Waits for the commit.
    return {
      inheritance: Object.assign({}, ...term.parts.map((it) => it.leave?.())),
      receipts: term.copy.receipts.save(),
      keepsHistory: term.keepsHistory,
    };
  },

  async readRows(primary, { plan, after }) {
    const { term } = primary;
    const at = copiedRows.findIndex(({ before }) => after < before);
    const { after: start, before } = copiedRows[at];
    const from = after > start ? after : start;
    await term.copy.prefetchRange(from, pageLimits.rows);
    await term.answer(null);
    checkPhase(primary, plan, "frozen");
    const { rows, next } = readStep(term.copy, { after: from, before }, pageLimits);
    const nextRangeStart = copiedRows.at(at + 1)?.after;
    return {
      rows: rows.map(({ key, value, due }): SentRow => [key, value, due]),
      next: next ?? nextRangeStart,
    };
  },

  inherit(primary, { plan, left, receipts }) {
    const { term } = primary;
    checkPhase(primary, plan, "loading");
    for (const part of term.parts) part.inherit?.((name) => left[name] ?? []);
    for (const chunk of receipts) term.loadReceipts(chunk);
    return term.answer(undefined);
  },

  async loadRows(primary, { plan, rows }) {
    const { type, term } = primary;
    checkPhase(primary, plan, "loading");
    const all = rows.map(([key, value, due]) => ({ key, value, due }));
    for (const group of groupRows(all, entryBytes)) term.load(group, type.host.wallTime());
    await term.answer(null);
    if (term.copy.dirtyBytes > loadedAheadBytes) await term.copy.flushed;
  },

  lineageInPlan(primary, { plan }) {
    const { term } = primary;
    // Only a new shard has the plan's layout.
    checkPhase(primary, plan, layoutId(term.layout) === plan ? "loading" : "frozen");
    return term.answer(term.primary.lineage);
  },

  isRebuilt(primary) {
    checkServing(primary);
    return primary.term.answer(!primary.term.parts.some((it) => it.isRebuilding));
  },
};

async function becomesIdle({ type, term }: Primary): Promise<boolean> {
  const idle = term.locks.idle().then(() => true);
  return await raceTimeout(type.host, handlersMs, idle, () => false);
}

function checkCanClose(primary: Primary): void {
  checkServing(primary);
  if (!primary.term.restore.isPaused) return;
  throw new MycnetError("conflict", `a restore has paused "${primary.type.name}"`, {
    remedy: "Run `mycnet restore --unpause` first.",
  });
}

/**
 * Names the work that has to end before the shard freezes, because it cannot move to a new shard.
 */
function unfinishedWork({ type, term, participant, outbox }: Primary): string | undefined {
  const { prepared, decided } = participant.transactionIds();
  if (prepared.length + decided.length > 0) return "a transaction (see `mycnet transactions`)";
  if (!term.isEmpty(outboxRowsAfter(undefined))) {
    return outbox.warning ?? "the delivery of jobs and signals";
  }
  term.copy.receipts.expire(type.host.wallTime());
  if (term.copy.receipts.bytes > maxReceiptBytes) return "callers to acknowledge their results";
  return undefined;
}

function phaseIn({ type, term }: Primary, plan: number): RestoreState["phase"] {
  if (term.restore.resharding === plan) return term.restore.phase;
  const message = `shard ${term.primary.shard} of "${type.name}" has left the resharding`;
  throw new MycnetError("conflict", message, { remedy: "Run the command again." });
}

function checkPhase(primary: Primary, plan: number, wanted: RestoreState["phase"]): void {
  const phase = phaseIn(primary, plan);
  if (phase === wanted) return;
  throw new MycnetError("conflict", `a shard of "${primary.type.name}" is ${phase}, not ${wanted}`);
}
