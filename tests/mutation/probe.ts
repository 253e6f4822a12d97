/**
 * Runs inside a test process: turns mutants on, and appends what happens to a journal. Each line is
 * written at once, since a mutant may hang or crash the process.
 */

/** What a process is to do. The variable `MYCNET_MUTATION` holds it as JSON. */
export interface Instructions {
  /** The numbers of the mutants that are on. */
  readonly active: readonly number[];
  /** The indexes of the first and the last test to run, in the order of their registration. */
  readonly firstTest: number;
  readonly lastTest: number;
  /** The path of the journal. */
  readonly journal: string;
}

/** A test starts, or the code of a mutant runs. */
export type JournalEntry =
  | { readonly test: number; readonly name: string }
  | { readonly reached: number };

/** The instructions of this process. */
export const instructions: Instructions = JSON.parse(Deno.env.get("MYCNET_MUTATION")!);
const active = new Set(instructions.active);
const journal = Deno.openSync(instructions.journal, { append: true });
const isOn: boolean[] = [];

function record(entry: JournalEntry): void {
  journal.writeSync(new TextEncoder().encode(`${JSON.stringify(entry)}\n`));
}

/** Instrumented code calls this at each mutant. */
export function isMutated(number: number): boolean {
  if (isOn[number] === undefined) {
    isOn[number] = active.has(number);
    record({ reached: number });
  }
  return isOn[number];
}

/** Records the start of a test, and from then on each active mutant once more. */
export function startTest(test: number, name: string): void {
  record({ test, name });
  for (const number of active) delete isOn[number];
}
