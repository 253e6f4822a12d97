/** Compares the CPU time that all processes of two systems take for the same work. */
import { endedChildrenUs, treeCpuUs } from "./cpu.ts";
import type { Program } from "./program.ts";
import type { Column, Row } from "./report.ts";
import { alternate, median, ratioOfMedians } from "./rounds.ts";

/** One side of a comparison. */
export interface Side {
  /** Their descendants count too, and so do the commands that `work` runs to their end. */
  readonly processes: readonly Pick<Program, "pid">[];
  /** Runs before each turn, and is not measured. */
  prepare?(): Promise<unknown>;
  work(): Promise<unknown>;
}

/** Returns the columns of {@linkcode compareCpu}'s rows. */
export function cpuColumns(peer: string): Column[] {
  return [
    { key: "what", title: "what" },
    { key: "ours", title: "µs" },
    { key: "theirs", title: `${peer}: µs` },
    { key: "ratio", title: "ratio" },
  ];
}

/**
 * Measures both sides in turns, after one turn that lets the compilers do their work.
 * @param operations how many a turn has. The times are for one.
 */
export async function compareCpu(
  what: string,
  operations: number,
  rounds: number,
  sides: { readonly ours: Side; readonly theirs: Side | undefined },
): Promise<Row> {
  const turnOf = (side: Side | undefined) => async (): Promise<number> => {
    if (side === undefined) return NaN;
    await side.prepare?.();
    const usedUs = (): number => treeCpuUs(side.processes) + endedChildrenUs();
    const beforeUs = usedUs();
    await side.work();
    return (usedUs() - beforeUs) / operations;
  };
  const turns = { ours: turnOf(sides.ours), theirs: turnOf(sides.theirs) };
  await alternate(1, turns);
  const { ours, theirs } = await alternate(rounds, turns);
  if (sides.theirs === undefined) return { what, ours: median(ours) };
  return { what, ours: median(ours), theirs: median(theirs), ratio: ratioOfMedians(ours, theirs) };
}
