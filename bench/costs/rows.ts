/** What is measured, and which of it is checked. */

/** The nodes of the cluster. The last one makes the operations. */
export const costNodes = [
  { id: "a", type: "sclerotia" },
  { id: "b", type: "sclerotia" },
  { id: "c", type: "sclerotia" },
  { id: "caller", type: "rhizomorph" },
] as const;

/**
 * For each operation, the numbers of callers at which it is checked. Check a row only if its function
 * calls stay within 2% in ten runs on a busy machine.
 */
const checkedCallers = {
  call: [1, 64],
  ownCall: [1, 64],
  message: [1, 64],
  topic: [1, 64],
  session: [1, 64],
  put: [64],
  update: [],
  get: [1, 64],
  page: [1, 64],
  job: [1, 64],
  run: [1, 64],
} satisfies Record<string, number[]>;

/** The name of an operation in operations.ts. */
export type OperationName = keyof typeof checkedCallers;

/** One row of the table. */
export interface CostRow {
  readonly name: string;
  readonly operation: OperationName;
  /** How many operations start together. The next wave starts when all have ended. */
  readonly callers: number;
  /** How many waves a round has. */
  readonly waves: number;
  /** True if a rise of its function calls fails the check. */
  readonly isChecked: boolean;
}

const loads = [{ callers: 1, waves: 20 }, { callers: 64, waves: 2 }];

/** All rows, in the order in which they are measured. */
export const costRows: readonly CostRow[] = Object.entries<number[]>(checkedCallers)
  .flatMap(([operation, checked]) =>
    loads.map(({ callers, waves }) => ({
      name: `${operation} ×${callers}`,
      operation: operation as OperationName,
      callers,
      waves,
      isChecked: checked.includes(callers),
    }))
  );
