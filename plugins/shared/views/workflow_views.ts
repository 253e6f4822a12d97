/** The responses of the admin routes of workflows. In JSON, their dates are ISO 8601 strings. */
import type { RunInfo, WorkflowStatus } from "../../../core/mod.ts";

/** A workflow with its counts, or with the reason why they are unknown. */
export interface WorkflowListing extends Partial<WorkflowStatus> {
  readonly name: string;
  readonly hosts: readonly string[];
  readonly problem?: string;
}

/** A run with one page of its steps. */
export interface RunPage extends RunInfo {
  /** Changes when the run continues as a new one, which makes earlier pages obsolete. */
  readonly incarnation: number;
  /** The `from` of the next page. Absent at the end. */
  readonly next?: number | undefined;
}
