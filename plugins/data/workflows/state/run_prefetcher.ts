/**
 * Reads the rows of runs from disk in the background, before a request or a tick needs them. The
 * code that uses them is synchronous, and would block the event loop. See `ShardRows.prefetch`.
 */
import type { RunState } from "../../../../core/mod.ts";
import { allPrefetched } from "../../shards/engines/engine.ts";
import type { Table } from "../../shards/engines/table.ts";
import type { RunRecord } from "./records.ts";

/** The most signals that are read for a run. */
const maxSignals = 16;
/** Later steps are left to blocking reads, so that a long run does not hold up the others. */
const maxSteps = 256;
/** The limit in bytes for a run's steps, and again for its signals. */
const maxBytes = 256 * 1024;

/** An index entry's key ends with a time and a number, each of this length. */
const numberDigits = 11;

/** Returns when the run of an index entry entered its state, or will wake. */
export function timeOfEntry(key: string): number {
  return parseInt(key.slice(-2 * numberDigits, -numberDigits), 36);
}

/** Its methods return no promise if the rows are in memory. */
export class RunPrefetcher {
  readonly #table: Table;

  constructor(table: Table) {
    this.#table = table;
  }

  /** Reads the record of a run. */
  record(id: string): Promise<unknown> | undefined {
    return this.#table.prefetch(`run/${id}`);
  }

  /** Reads a run with its steps, signals and status. */
  wholeRun(id: string): Promise<unknown> | undefined {
    return this.#table.prefetchAfter(this.record(id), () => this.#rowsOf(id));
  }

  /**
   * Reads up to `count` of the first runs of a state, whose index entries are not later than
   * `time`.
   */
  due(state: RunState, time: number, count: number): Promise<unknown> | undefined {
    return this.#table.prefetchFirst<string>(`${state}/`, count, (entries) => {
      const end = entries.findIndex(([key]) => timeOfEntry(key) > time);
      const due = end < 0 ? entries : entries.slice(0, end);
      return allPrefetched(due.map(([, id]) => this.wholeRun(id)));
    });
  }

  #rowsOf(id: string): Promise<unknown> | undefined {
    const table = this.#table;
    const run = table.get<RunRecord>(`run/${id}`);
    if (run === undefined) return undefined;
    const signals = (run.inbox ?? []).slice(0, maxSignals);
    const signalKey = (index: number): string => `signal/${signals[index].row}`;
    return allPrefetched([
      table.prefetchSeries(maxSteps, (index) => `step/${run.number}.${index}`, maxBytes),
      run.hasEvents && table.prefetch(`status/${id}`),
      table.prefetchSeries(signals.length, signalKey, maxBytes),
    ]);
  }
}
