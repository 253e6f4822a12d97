/** Tells the sessions in a backup from the rows that queues, workflows and transactions keep. */
import type { BackupSummary } from "../../../core/mod.ts";
import { holdsKeys, queuesTypeName } from "../shards/internal_types.ts";
import type { SessionImage } from "./blocks.ts";

type Kind = BackupSummary["types"][number]["kind"];

/** The one row of each job, and of each run. */
const mainRows = { jobs: /^[^/]+\/job\//, runs: /^[^/]+\/run\// };

/** Returns what a type holds, or undefined for sessions. @param engines as in the header. */
export function kindOf(type: string, engines: readonly string[] = []): Kind {
  if (holdsKeys(type)) return "idempotency keys";
  if (type === queuesTypeName) return "jobs";
  return engines.includes(type) ? "runs" : undefined;
}

/** Counts the sessions, jobs or runs among some rows. */
export function countItems(kind: Kind, rows: readonly SessionImage[]): number {
  if (kind !== "jobs" && kind !== "runs") return rows.length;
  return rows.filter(([key]) => mainRows[kind].test(key)).length;
}
