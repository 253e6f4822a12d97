/**
 * The records that keep a stopped guest's name and say where its disk is, until `vm remove`.
 *
 * While a guest has the record of a replicated memory, that one counts. `mycnet memory remove`
 * ends a guest without a stop record, as release 7 did, so the labels of its disks can correct one.
 */
import { z } from "zod";
import { codeOf, type Coordination } from "../../../../core/mod.ts";
import { guestsTable as table } from "../../../shared/coordination/guests_table.ts";
import { checkFormat, formatVersions } from "../../../shared/storage/formats.ts";
import { type DiskLabel, diskRoles } from "./disk_file.ts";
import { checked, hardwareSchema } from "./hardware.ts";
import { fromJson, toJson } from "./orders.ts";

const recordSchema = z.object({
  hardware: hardwareSchema,
  epoch: z.int(),
  /** The node that has the newest disk. Undefined while that may be any node that does not answer. */
  node: z.string().optional(),
});
/** A guest as of its last stop. */
export type StopRecord = z.output<typeof recordSchema>;

/** A complete disk on some node. */
export interface FoundDisk extends DiskLabel {
  readonly node: string;
}

/** Sorts disks. */
export function newestFirst(a: DiskLabel, b: DiskLabel): number {
  if (a.epoch !== b.epoch) return b.epoch - a.epoch;
  if (a.role !== b.role) return diskRoles.indexOf(b.role) - diskRoles.indexOf(a.role);
  return b.checkpoint - a.checkpoint;
}

/** True if a disk shows something that the record lacks. */
export function supersedes(disk: DiskLabel, record: StopRecord | undefined): boolean {
  if (record === undefined || disk.epoch > record.epoch) return true;
  return disk.epoch === record.epoch && record.node === undefined && disk.role === "stopped";
}

/** Reads and writes the records. Every method may throw `no_quorum`. */
export class StopRecords {
  readonly #engine: Coordination;

  constructor(engine: Coordination) {
    this.#engine = engine;
  }

  async all(): Promise<StopRecord[]> {
    return (await this.#engine.read(table)).entries.map(decodeRecord);
  }

  /** Returns a guest's record, after writing or correcting it if its disks know better. */
  async reconcile(name: string, disks: readonly FoundDisk[]): Promise<StopRecord | undefined> {
    const { entries: [entry] } = await this.#engine.read(table, { key: name });
    const record = entry && decodeRecord(entry);
    const [newest] = disks.toSorted(newestFirst);
    if (newest === undefined || !supersedes(newest, record)) return record;
    const { hardware, epoch, role, node } = newest;
    const corrected = { hardware, epoch, node: role === "stopped" ? node : undefined };
    // If another write comes first, the next look at the guest compares again.
    await this.#engine.commit({
      if: [{ table, key: name, revision: entry?.revision ?? 0 }],
      then: [{ table, key: name, value: encodeRecord(corrected) }],
    }).catch(ignoreDenial);
    return corrected;
  }

  async put(record: StopRecord): Promise<void> {
    const key = record.hardware.name;
    await this.#engine.commit({ then: [{ table, key, value: encodeRecord(record) }] })
      .catch(ignoreDenial);
  }

  async delete(key: string): Promise<void> {
    const { entries } = await this.#engine.read(table, { key });
    if (entries.length > 0) await this.#engine.commit({ then: [{ table, key, value: undefined }] });
  }
}

/** A worker's role in etcd may predate this table. Its guests are then known by their disks. */
function ignoreDenial(error: unknown): void {
  if (codeOf(error) !== "permission_denied") throw error;
}

function encodeRecord(record: StopRecord): Uint8Array {
  return toJson({ version: formatVersions["guest record"], ...record });
}

function decodeRecord({ key, value }: { key: string; value: Uint8Array }): StopRecord {
  const stored = fromJson(value) as { version?: unknown };
  checkFormat("guest record", `the record of "${key}"`, stored.version);
  return checked(recordSchema, stored);
}
