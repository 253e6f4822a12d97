/** The part of the `mycnet.backups` plugin that takes and restores backups. */
import { join, resolve } from "node:path";
import {
  adminRoutes,
  type Backups,
  type Databases,
  healthSources,
  metricFamilies,
  MycnetError,
  privatePaths,
  readEnvIfGranted,
} from "../../../core/mod.ts";
import { BackupWriter } from "../../shared/backup/file.ts";
import type { S3Options } from "../../shared/backup/s3/client.ts";
import { isS3Url, parseS3Url } from "../../shared/backup/s3/location.ts";
import { ClusterClock } from "../../shared/node/cluster_clock.ts";
import type { Destination } from "./destination.ts";
import {
  entriesIn,
  folderMode,
  ignoreNotFound,
  privateMode,
  syncFolder,
  writeFileAtomic,
} from "../../shared/storage/state_files.ts";
import { besideReserve, diskOf } from "../../shared/storage/disk_reserve.ts";
import type { BackupsScope } from "./needs.ts";
import { restoreBackup, unpause } from "./restore.ts";
import { backupRoutes } from "./routes.ts";
import type { BackupDependencies } from "./run.ts";
import { ScheduledBackups } from "./schedule.ts";
import { takeBackup } from "./take.ts";
import { applicationSources } from "../../shared/views/application_status.ts";
import { backupsSource } from "./last_backup.ts";

const suffix = "partial";
const temporaryEnding = `.${suffix}.tmp`;

/** Starts the part. */
export function startServer(
  { host, needs, contribute }: BackupsScope,
  dependencies: BackupDependencies,
): Backups {
  contribute(adminRoutes, backupRoutes(dependencies));
  contribute(applicationSources, backupsSource(needs.engine));
  return {
    take: (options = {}) => takeBackup(dependencies, new BackupWriter(host), options),
    restore: (open, options = {}) => restoreBackup(dependencies, open, options),
    unpause: () => unpause(dependencies, {}),
  };
}

/** Takes backups into a folder or bucket on the configured schedule. */
export async function startSchedule(
  { config, host, needs, own, contribute }: BackupsScope,
  dependencies: BackupDependencies,
  folder: string,
): Promise<void> {
  if (needs.cron === undefined) {
    throw new MycnetError("plugin_missing", "scheduled backups need the mycnet.cron plugin", {
      remedy: 'Remove "mycnet.cron": false from plugins.',
    });
  }
  const { s3 } = config;
  const { baseDir } = needs.settings;
  const { cluster } = needs.identity.self;
  const destination = await openDestination(folder, cluster, {
    host,
    config: s3,
    baseDir,
    provider: needs.credentials,
  }, dependencies.disks);
  const schedule = { ...config, destination, clock: new ClusterClock(host, needs.clocks) };
  const scheduled = own(new ScheduledBackups(dependencies, needs.cron, schedule));
  if (!isS3Url(folder)) contribute(privatePaths, resolve(baseDir, folder));
  contribute(healthSources, () => scheduled.health());
  for (const metric of scheduled.metrics) contribute(metricFamilies, metric);
}

async function openDestination(
  folder: string,
  cluster: string,
  options: Omit<S3Options, "env">,
  disks: BackupDependencies["disks"],
): Promise<Destination> {
  if (!isS3Url(folder)) return folderDestination(resolve(options.baseDir, folder), disks);
  const { bucketDestination } = await import("./bucket.ts");
  return await bucketDestination(parseS3Url(folder), cluster, {
    ...options,
    env: readEnvIfGranted,
  });
}

/** Returns the destination for a folder, which is created when it is needed. */
function folderDestination(folder: string, disks: Iterable<Databases> = []): Destination {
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
