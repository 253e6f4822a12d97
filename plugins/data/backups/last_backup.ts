/** Records when the last complete backup was taken, for the application's status. */
import { encode } from "@mycnet/protocols/codec";
import type { Coordination } from "../../../core/mod.ts";
import { backupsTable, scheduleRecord } from "../../shared/backup/records.ts";
import { tryDecode } from "../../shared/encoding/decoding.ts";
import type { ApplicationSource } from "../../shared/views/application_status.ts";
import type { BackupRun } from "./run.ts";

/** Its `takenAt` is that of the last other backup which was read to its end. */
const manualRecord = { table: backupsTable, key: "manual" } as const;
/** How long the end of a backup may wait for its record, in ms. */
const commitMs = 2000;

/** Records a backup that is not the schedule's, if the coordination store takes writes. */
export async function noteManualBackup(run: BackupRun, takenAt: number): Promise<void> {
  if (run.lock === undefined) return;
  try {
    const then = [{ ...manualRecord, value: encode({ takenAt }) }];
    await run.engine.commit({ then }, { signal: run.signal, timeout: commitMs });
  } catch {
    // The backup is good without the record.
  }
}

/** Reports the later of the two. */
export function backupsSource(engine: Coordination): ApplicationSource {
  return {
    part: "backups",
    async read(options) {
      const timeOf = async (key: string): Promise<number> => {
        const { entries: [entry] } = await engine.read(backupsTable, { key, ...options });
        const record = entry && tryDecode(entry.value) as { takenAt?: number } | undefined;
        return record?.takenAt ?? 0;
      };
      const [scheduled, manual] = await Promise.all([
        timeOf(scheduleRecord.key),
        timeOf(manualRecord.key),
      ]);
      const takenAt = Math.max(scheduled, manual);
      return { lastBackup: takenAt === 0 ? null : { takenAt, isScheduled: scheduled > manual } };
    },
  };
}
