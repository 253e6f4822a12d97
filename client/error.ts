/** The public error class. It has its own file so that the published types need no DOM library. */
import type { Problem } from "./types.ts";

/** The error of a failed call. */
export class CallError extends Error {
  /** Always `"CallError"`. */
  override readonly name = "CallError";
  /** The error code, as in the cluster: `invalid_argument`, `unavailable`, `aborted` and so on. */
  readonly code: string;
  /** False if no handler has run, so the call is safe to retry. */
  readonly mayHaveRun: boolean;
  /** The name of a declared service error. See {@linkcode isServiceError}. */
  readonly errorName: string | undefined;
  /** The data of a declared service error. */
  readonly data: unknown;
  /** The id under which the cluster logs the request. Undefined if no gateway has answered. */
  readonly requestId: string | undefined;
  /** The full problem document, with status, remedy and invalid fields. */
  readonly problem: Problem;

  /** Creates an error from a gateway's problem document. */
  constructor(problem: Problem, cause?: unknown) {
    super(problem.detail, { cause });
    this.code = problem.code;
    this.mayHaveRun = problem.mayHaveRun ?? (problem.status ?? 500) >= 500;
    this.errorName = problem.error;
    this.data = problem.data;
    this.requestId = problem.requestId;
    this.problem = problem;
  }
}
