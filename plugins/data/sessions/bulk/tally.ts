/** Adds up the outcomes of a bulk operation to its report, whose size is bounded. */
import type { SessionBulkReport } from "../../../../core/mod.ts";
import type { WriteOutcome } from "./requests.ts";

const maxNamedFailures = 1000;
const maxUnknownFields = 100;

/** Counts the outcomes of an operation. */
export class BulkTally {
  readonly #counts = { changed: 0, unchanged: 0, failed: 0 };
  readonly #failures: { key: string; reason: string }[] = [];
  readonly #unknownFields = new Map<string, number>();

  add(key: string, outcome: Exclude<WriteOutcome, "conflict">): void {
    if (typeof outcome === "string") {
      this.#counts[outcome]++;
      return;
    }
    this.#counts.failed++;
    if (this.#failures.length < maxNamedFailures) this.#failures.push({ key, ...outcome });
  }

  addUnknownField(name: string, sessions = 1): void {
    const count = this.#unknownFields.get(name);
    if (count === undefined && this.#unknownFields.size >= maxUnknownFields) return;
    this.#unknownFields.set(name, (count ?? 0) + sessions);
  }

  addAll(report: SessionBulkReport): void {
    for (const count of ["changed", "unchanged", "failed"] as const) {
      this.#counts[count] += report[count];
    }
    this.#failures.push(...report.failures.slice(0, maxNamedFailures - this.#failures.length));
  }

  report(id: string): SessionBulkReport {
    const report = { id, ...this.#counts, failures: [...this.#failures] };
    if (this.#unknownFields.size === 0) return report;
    return { ...report, unknownFields: Object.fromEntries(this.#unknownFields) };
  }
}
