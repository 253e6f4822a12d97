/**
 * Makes a shard's rows consistent after an accepted loss, before the shard serves again. No copy
 * with all the data is left then, and the shard goes on from an incomplete one. Each such loss
 * gives the shard a new lineage, under which the repair's state is recorded.
 *
 * The remaining copy may lack rows that others depend on, such as a session's events or the job
 * behind an index entry. The repair reports what was lost, and has the type's code fix the rest. It
 * goes through the log in small changes and keeps no position: each step is safe to repeat, and the
 * next primary starts from the beginning unless the repair is recorded as done.
 *
 * A restore must accept a shard's loss before it can close that shard. The repair waits for such a
 * restore, or the shard would answer as empty in between.
 */
import { encode } from "@mycnet/protocols/codec";
import { restoreEventFloor } from "@mycnet/protocols/coordination";
import { eventFloor, eventFloorRow } from "@mycnet/protocols/sessions";
import { textOf, withoutCallContext } from "../../../../core/mod.ts";
import type { LossReport } from "../requests/requests.ts";
import { allRows } from "../rows/row_order.ts";
import {
  readRepairState,
  repairStateRow,
  reportRows,
  textOfReportRow,
  unreadableRows,
} from "../store/mod.ts";
import { beingRestored } from "../term/restore_state.ts";
import type { ShardType } from "../term/shard_type.ts";
import type { Term } from "../term/term.ts";
import type { ShardParticipant } from "../transactions/shard_participant.ts";
import { DamagedRows, type RepairSteps } from "./damaged_rows.ts";
import { reportLostRows, reportOutdatedRows } from "./lost_rows.ts";

/** The repair pauses after this many steps, or once it has read or written this many bytes. */
const sliceSteps = 256;
const sliceBytes = 1024 * 1024;
/** The pause after a failure, and between two checks for a restore, in ms. */
const retryMs = 1000;
/** The most lines in a report. The node's log has all of them. */
const maxReportLines = 1000;

/** What a repair needs of its node. */
export interface RepairDependencies {
  /** True if an unfinished restore replaces a type's data. */
  readonly isBeingLoaded: (type: string, signal: AbortSignal) => Promise<boolean>;
}

/** The parts of a primary that a repair needs. */
interface Parts extends RepairDependencies {
  readonly type: ShardType;
  readonly term: Term;
  readonly participant: ShardParticipant;
}

/** Makes the records of a type consistent with each other. */
type RepairRecords = (rows: DamagedRows, signal: AbortSignal) => RepairSteps;

/** The repair of one term. It does nothing if the shard needs none. */
export class ShardRepair {
  readonly #parts: Parts;
  readonly #repairRecords: RepairRecords;
  readonly #rows: DamagedRows;
  /** Why the latest attempt has failed. */
  #failure: string | undefined;
  #waitsForRestore = false;
  #currentRun: AbortController | undefined;

  constructor(parts: Parts, repairRecords: RepairRecords) {
    this.#parts = parts;
    this.#repairRecords = repairRecords;
    this.#rows = new DamagedRows(parts.type, parts.term);
  }

  /** Why the shard does not serve, while it is being repaired. */
  get problem(): string | undefined {
    const { type, term } = this.#parts;
    if (!term.needsRepair) return undefined;
    if (this.#waitsForRestore) return beingRestored(type.name);
    const text = `shard ${term.primary.shard} of "${type.name}" is being repaired after a loss`;
    return this.#failure === undefined ? text : `${text}, which has failed: ${this.#failure}`;
  }

  /** Stops the repair, and starts it again unless a restore has closed the shard. */
  restart(): void {
    this.#currentRun?.abort();
    if (this.#parts.term.restore.phase !== "open") return;
    const running = new AbortController();
    this.#currentRun = running;
    void withoutCallContext(() => this.#run(running.signal));
  }

  /**
   * Records the repair as done. Call it when a restore has deleted all rows that it would repair.
   */
  skip(): void {
    if (this.#parts.term.needsRepair) this.#finish();
  }

  /** Returns what the shard has lost, as far as that is known by now. */
  report(): LossReport {
    const { term } = this.#parts;
    const state = readRepairState(term.read);
    if (state === undefined || state.lineage !== term.primary.lineage) {
      return { state: term.needsRepair ? "repairing" : "none", lost: [], hasMore: false };
    }
    const keys = [...this.#rows.keys(reportRows).take(maxReportLines + 1)];
    const finished = state.wasEmpty ? "empty" : "repaired";
    return {
      state: state.isDone ? finished : "repairing",
      lost: keys.slice(0, maxReportLines).map(textOfReportRow),
      hasMore: keys.length > maxReportLines,
    };
  }

  async #run(signal: AbortSignal): Promise<void> {
    const { type: { host }, term } = this.#parts;
    while (term.isOpen && !signal.aborted) {
      try {
        if (term.needsRepair) {
          await this.#untilNoRestore(signal);
          await this.#inSlices(this.#repair(signal), signal);
        }
        // The store notes each row that a damaged file made unreadable. If the journal has
        // rewritten those rows, there are notes to delete although nothing was lost.
        const hasNotes = this.#rows.keys(unreadableRows).some(() => true);
        if (hasNotes) await this.#inSlices(this.#rows.deleteAll(unreadableRows), signal);
        return;
      } catch (error) {
        this.#failure = textOf(error);
        await host.sleep(retryMs, term.primary.signal).catch(() => {});
      }
    }
  }

  /**
   * Waits while a restore replaces the type. `signal` aborts when the restore closes this shard.
   */
  async #untilNoRestore(signal: AbortSignal): Promise<void> {
    const { type, term, isBeingLoaded } = this.#parts;
    while (await isBeingLoaded(type.name, term.primary.signal)) {
      this.#waitsForRestore = true;
      await type.host.sleep(retryMs, term.primary.signal);
      signal.throwIfAborted();
    }
    this.#waitsForRestore = false;
  }

  /** Runs steps no faster than the log and the database take their writes. */
  async #inSlices(steps: RepairSteps, signal: AbortSignal): Promise<void> {
    const { term } = this.#parts;
    const rows = this.#rows;
    for (;;) {
      await term.pause();
      if (term.copy.dirtyBytes >= sliceBytes) await term.copy.checkpoint(0);
      signal.throwIfAborted();
      if (!term.isOpen) throw term.notOwner(false);
      rows.readBytes = 0;
      for (let count = 0; count < sliceSteps; count++) {
        if (steps.next().done) return;
        if (rows.readBytes + term.pendingBytes >= sliceBytes) break;
      }
    }
  }

  /** The steps of the repair: reporting what is lost, and then the type's own fixes. */
  *#repair(signal: AbortSignal): RepairSteps {
    const { type, term } = this.#parts;
    const rows = this.#rows;
    const lineage = term.primary.lineage!;
    // The first attempt for this loss deletes the report of any earlier one.
    if (readRepairState(term.read)?.lineage !== lineage) {
      const wasEmpty = !rows.keys(allRows).some(() => true);
      yield* rows.deleteAll(reportRows);
      rows.write(repairStateRow({ lineage, wasEmpty, isDone: false }));
    }
    yield* reportLostRows(rows, type.hasEngine);
    yield* reportOutdatedRows(rows, type.hasEngine);
    yield* this.#repairRecords(rows, signal);
    this.#finish();
    term.resume();
  }

  /** Records the repair as done, which lets the shard serve. */
  #finish(): void {
    const { type, term, participant } = this.#parts;
    const lineage = term.primary.lineage!;
    const state = readRepairState(term.read);
    const wasEmpty = state?.lineage === lineage && state.wasEmpty;
    participant.restoreHeader();
    // The lost changes may have published events, so new ones start above any number they could
    // have used.
    const unused = restoreEventFloor(type.host.wallTime());
    if (type.definition.session.events !== undefined) {
      const floor = Math.max(eventFloor(term.read), unused);
      this.#rows.write({ key: eventFloorRow, value: encode(floor), due: 0 });
    }
    this.#rows.write(repairStateRow({ lineage, wasEmpty, isDone: true, eventFloor: unused }));
    term.repairedEventFloor = unused;
    term.needsRepair = false;
  }
}
