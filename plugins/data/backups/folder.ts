/** Scheduled backups in a folder. */
import { join } from "node:path";
import {
  entriesIn,
  folderMode,
  ignoreNotFound,
  privateMode,
  syncFolder,
  writeFileAtomic,
} from "../../shared/storage/state_files.ts";
import type { Databases } from "../../../core/mod.ts";
import { besideReserve, diskOf } from "../../shared/storage/disk_reserve.ts";
import type { Destination } from "./destination.ts";

const suffix = "partial";
const temporaryEnding = `.${suffix}.tmp`;

/** Returns the destination for a folder, which is created when it is needed. */
export function folderDestination(folder: string, disks: Iterable<Databases> = []): Destination {
  const names = async () => (await entriesIn(folder)).map((it) => it.name);
  const remove = (name: string) => Deno.remove(join(folder, name)).catch(ignoreNotFound);
  return {
    names,
    remove,
    async removeLeftovers(isAbandoned) {
      const temporary = (await names()).filter((it) => it.endsWith(temporaryEnding));
      for (const name of temporary) {
        if (isAbandoned(name.slice(0, -temporaryEnding.length))) await remove(name);
      }
    },
    async save(name, parts) {
      const path = join(folder, name);
      await Deno.mkdir(folder, { recursive: true, mode: folderMode });
      const fitting = besideReserve(diskOf(disks, folder), parts, "the backup");
      await writeFileAtomic(path, ReadableStream.from(fitting), privateMode, suffix);
      await syncFolder(folder);
      return path;
    },
  };
}
