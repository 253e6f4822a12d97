/** Collects the checks of a restore, so that a dry run can show them all. */
import {
  type ErrorCode,
  MycnetError,
  partsOf,
  type RestoreCheck,
  textOf,
} from "../../../core/mod.ts";

/** The checks so far. Unless it is for a dry run, the first failure is thrown. */
export class Checklist {
  readonly checks: RestoreCheck[] = [];
  readonly #isDryRun: boolean;
  readonly #signal: AbortSignal;

  constructor(isDryRun: boolean, signal: AbortSignal) {
    this.#isDryRun = isDryRun;
    this.#signal = signal;
  }

  pass(subject: string, detail: string): void {
    this.checks.push({ subject, outcome: "ok", detail });
  }

  unknown(subject: string, detail: string): void {
    this.checks.push({ subject, outcome: "unknown", detail });
  }

  fail(subject: string, code: ErrorCode, message: string, remedy: string): void {
    this.#failWith(
      subject,
      new MycnetError(code, message, { remedy: `Nothing was changed. ${remedy}` }),
    );
  }

  /** Runs a check that returns its detail, or throws. */
  async run(subject: string, check: () => Promise<string>): Promise<void> {
    try {
      this.pass(subject, await check());
    } catch (error) {
      this.#failWith(subject, error);
    }
  }

  #failWith(subject: string, error: unknown): void {
    if (!this.#isDryRun || this.#signal.aborted) throw error;
    const remedy = `${partsOf(error, "remedy").remedy ?? ""}`.replace("Nothing was changed. ", "");
    this.checks.push({ subject, outcome: "failed", detail: `${textOf(error)}. ${remedy}`.trim() });
  }
}
