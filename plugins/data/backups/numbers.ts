/**
 * Raises the numbers that others keep above all that a lost cluster has given out.
 *
 * Lock epochs, the revisions of stores and the first epochs of memory regions are revisions of the
 * coordination store, so one raise covers them. Leaders and the primaries of programs' logs follow
 * `floorRecord`, and start a new term. Shards raise event numbers as they load their sessions.
 */
import { encode } from "@mycnet/protocols/codec";
import { restoreFloor } from "@mycnet/protocols/coordination";
import { removedMemoriesKey } from "../../../core/mod.ts";
import { floorRecord } from "../../shared/backup/records.ts";
import { backupLock } from "../shards/requests/requests.ts";
import { isOwnBackup } from "./own_backups.ts";
import type { RestorePlan } from "./restore_plan.ts";
import type { Run } from "./run.ts";
import { commit } from "./tables.ts";

const lockPrefix = "lock/";
const memoryTable = "memory";
/** The most names in one warning. */
const maxNamed = 10;

/** Raises the numbers. Returns a warning for each kind that may be lower than before. */
export async function raiseNumbers(run: Run, plan: RestorePlan): Promise<string[]> {
  const { engine, host, signal } = run;
  if (await isOwnBackup(run, plan.summary)) return [];
  const floor = restoreFloor(Math.max(host.wallTime(), plan.summary.takenAt));
  await engine.raiseRevision(floor, { signal });
  // One session is restored into a cluster that is in service, whose leaders should carry on.
  if (plan.image !== undefined) return [];
  await commit(run, [{ ...floorRecord, value: encode(floor) }]);
  return await warnOfHolders(run, floor);
}

/** Names the locks and regions from before the raise. Only their holders can end them safely. */
async function warnOfHolders({ engine, signal }: Run, floor: number): Promise<string[]> {
  const view = await engine.readTables([lockPrefix, memoryTable], () => {}, { signal });
  const earlier = view.entries.filter((it) => it.created < floor);
  const locks = earlier.filter((it) => it.table.startsWith(lockPrefix))
    .map((it) => it.table.slice(lockPrefix.length))
    .filter((it) => it !== backupLock);
  const regions = earlier.filter((it) => it.table === memoryTable && it.key !== removedMemoriesKey)
    .map((it) => it.key);
  const warnings: string[] = [];
  if (locks.length > 0) {
    warnings.push(
      `These locks keep an epoch from before the restore until they are taken again: ${
        listOf(locks)
      }.`,
    );
  }
  if (regions.length > 0) {
    warnings.push(
      "These memory regions keep an epoch from before the restore until they are removed and " +
        `created again: ${listOf(regions)}.`,
    );
  }
  return warnings;
}

function listOf(names: readonly string[]): string {
  const all = [...new Set(names)].map((it) => JSON.stringify(it));
  const more = all.length > maxNamed ? ` and ${all.length - maxNamed} more` : "";
  return all.slice(0, maxNamed).join(", ") + more;
}
