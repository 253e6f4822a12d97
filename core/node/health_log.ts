/** Logs each change of a plugin's health, so that the reason for an alert outlives the problem. */
import { RateLimiter } from "@mycnet/protocols/balancing";
import type { HealthReport, Host } from "../mod.ts";

/** How often health is checked when nobody reads it, in ms. */
export const healthCheckMs = 5000;
/** A reason may hold a count or a time, so a new one alone is logged at most this often, in ms. */
const newReasonMs = 60_000;

interface LoggedProblem {
  readonly report: HealthReport;
  /** When the check stopped being healthy. */
  readonly sinceMs: number;
  readonly loggedMs: number;
}

/** Compares health reports with those that were logged last. */
export class HealthLog {
  readonly #host: Host;
  readonly #problems = new Map<string, LoggedProblem>();
  /** A check that flaps must not flood the log. Its latest state is logged a little later. */
  readonly #rate = new RateLimiter({ perSecond: 0.1, burst: 10 });

  constructor(host: Host) {
    this.#host = host;
  }

  /** Logs what has changed. @param reports all current reports, by plugin id. */
  observe(reports: Readonly<Record<string, HealthReport>>): void {
    const failing = new Map(Object.entries(reports).filter(([, it]) => it.status !== "healthy"));
    for (const [check, report] of failing) this.#logProblem(check, report);
    for (const [check, { report, sinceMs }] of this.#problems) {
      if (failing.has(check)) continue;
      this.#problems.delete(check);
      const lastedMs = Math.round(this.#host.now() - sinceMs);
      const fields = { check, was: report.status, lastedMs };
      this.#host.log.info("A health check no longer fails", fields);
    }
  }

  #logProblem(check: string, report: HealthReport): void {
    const nowMs = this.#host.now();
    const logged = this.#problems.get(check);
    if (logged !== undefined && !isNews(report, logged, nowMs)) return;
    if (this.#rate.take(check, nowMs) > 0) return;
    this.#problems.set(check, { report, sinceMs: logged?.sinceMs ?? nowMs, loggedMs: nowMs });
    const { status, reason = status, refusesWrites } = report;
    const fields = { check, status, reason, ...refusesWrites && { refusesWrites } };
    this.#host.log.warn("A health check fails", fields);
  }
}

function isNews(report: HealthReport, logged: LoggedProblem, nowMs: number): boolean {
  if (report.status !== logged.report.status) return true;
  if (Boolean(report.refusesWrites) !== Boolean(logged.report.refusesWrites)) return true;
  return nowMs - logged.loggedMs >= newReasonMs && wordsOf(report) !== wordsOf(logged.report);
}

/** Returns the reason without its numbers, which may change with every reading. */
function wordsOf({ reason = "" }: HealthReport): string {
  return reason.replaceAll(/\b\d+/g, "");
}
