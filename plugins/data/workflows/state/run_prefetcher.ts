/** Reads the rows of runs in the background. See `ShardRows.prefetch`. */
import type { RunState } from "../../../../core/mod.ts";
import { allPrefetched } from "../../shards/engines/engine.ts";
import type { Table } from "../../shards/engines/table.ts";
import type { RunRecord } from "./records.ts";

/** The most signals that are read for a run. */
const maxSignals = 16;
/** Later steps are left to blocking reads, so that a long run does not hold up the others. */
const maxSteps = 256;
/** The same in bytes, for its steps and for its signals. */
const maxBytes = 256 * 1024;

/** Returns when the run of an index entry entered its state, or will wake. */
export function timeOfEntry(key: string): number {
  return parseInt(key.slice(-22, -11), 36);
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

  /** Reads the first runs of a state, as far as their index has them at `time` or before. */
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
    return allPrefetched([
      table.prefetchSeries(maxSteps, (index) => `step/${run.number}.${index}`, maxBytes),
      run.hasEvents && table.prefetch(`status/${id}`),
      table.prefetchSeries(signals.length, (index) => `signal/${signals[index][1]}`, maxBytes),
    ]);
  }
}
