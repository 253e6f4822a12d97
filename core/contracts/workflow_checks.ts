/** The check of new workflow code against the runs of a backup. */
import type { WorkflowDefinition } from "./workflows.ts";

/** One version of a workflow, with the arguments of `node.host`. */
export type WorkflowCode = readonly [
  definition: WorkflowDefinition,
  body: (input: never, run: never) => unknown,
];

/** An unfinished run that new code would not simply continue. */
export interface WorkflowFinding {
  /** The workflow's name. */
  readonly workflow: string;
  /** The run's id. */
  readonly id: string;
  /** The run's version. */
  readonly version: number;
  /** What the run would do when it next wakes. */
  readonly outcome: "blocks" | "fails" | "runsNewStep";
  /** Why it would block or fail, or which steps it would run. */
  readonly reason: string;
}
