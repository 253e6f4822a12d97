/**
 * Type-only stand-ins for the plugins' functions that testing.ts calls. A `@ts-types` directive that
 * names this file keeps their sources out of the type check of a user's test.
 */
import type {
  BackupSource,
  Host,
  SessionCode,
  SessionFinding,
  WorkflowCode,
  WorkflowFinding,
} from "../../core/mod.ts";

/** See plugins/data/sessions/backup_check.ts. */
export declare function checkStates(
  host: Host,
  backup: BackupSource,
  code: readonly SessionCode[],
): AsyncGenerator<SessionFinding>;

/** See plugins/data/workflows/check/check.ts. */
export declare function checkRuns(
  host: Host,
  backup: BackupSource,
  code: readonly WorkflowCode[],
): AsyncGenerator<WorkflowFinding>;
