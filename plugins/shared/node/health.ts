/** Builds a plugin's health report. */
import type { HealthReport } from "../../../core/mod.ts";

/**
 * Reports a problem, or else a warning.
 * @param problem a fault of this node or its code, which stops a rolling restart.
 * @param warning one that this node would have with any code, such as stored work that has failed.
 */
export function healthOf(problem: string | undefined, warning: string | undefined): HealthReport {
  if (problem !== undefined) return { status: "degraded", reason: problem };
  if (warning !== undefined) return { status: "degraded", reason: warning, allowsDeploy: true };
  return { status: "healthy" };
}
