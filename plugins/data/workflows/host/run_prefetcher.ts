/** Reads the rows of runs in the background. See `ShardRows.prefetch`. */
import type { RunState } from "../../../../core/contracts/workflows.ts";
import { allPrefetched } from "../../../shared/shards/engine.ts";
import type { Table } from "../../../shared/shards/table.ts";
import type { RunRecord } from "../records.ts";

/** The number of steps that are read at a time, since nothing tells how many a run has. */
const pageSteps = 16;
/** Later steps are left to blocking reads, so that a long run does not hold up the others. */
const maxSteps = 256;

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
    return allPrefetched([
      this.#steps(run.number, 0),
      run.hasEvents && table.prefetch(`status/${id}`),
      ...(run.inbox ?? []).slice(0, pageSteps).map(([, row]) => table.prefetch(`signal/${row}`)),
    ]);
  }

  #steps(number: number, from: number): Promise<unknown> | undefined {
    const table = this.#table;
    const keyOf = (index: number): string => `step/${number}.${index}`;
    for (let index = from; index < maxSteps; index++) {
      if (table.prefetch(keyOf(index)) !== undefined) {
        const page = Array.from({ length: pageSteps }, (_, at) => keyOf(index + at));
        return table.prefetchAfter(
          allPrefetched(page.map((it) => table.prefetch(it))),
          () => table.has(page.at(-1)!) ? this.#steps(number, index + pageSteps) : undefined,
        );
      }
      if (!table.has(keyOf(index))) break;
    }
    return undefined;
  }
}
