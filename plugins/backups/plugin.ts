/**
 * The `mycnet.backups` plugin: backups of a running cluster, on request or on a schedule.
 *
 * cut.ts fixes the point in time, take.ts streams it, and restore.ts loads it into any cluster.
 */
import { resolve } from "node:path";
import { z } from "zod";
import { adminRoutes } from "../../core/contracts/admin.ts";
import {
  type BackupOptions,
  type Backups,
  backups,
  type RestoreOptions,
} from "../../core/contracts/backups.ts";
import { coordination } from "../../core/contracts/coordination.ts";
import { cron } from "../../core/contracts/cron.ts";
import { identity } from "../../core/contracts/identity.ts";
import { privatePaths, settings } from "../../core/contracts/node.ts";
import { replicationLog } from "../../core/contracts/replication_log.ts";
import { spores } from "../../core/contracts/spores.ts";
import { healthSources, metricFamilies } from "../../core/contracts/telemetry.ts";
import { duration } from "../../core/kernel/config.ts";
import { definePlugin, live, type Plugin } from "../../core/kernel/plugin.ts";
import { option, type OptionRules, validateStrictly } from "../../core/kit/options.ts";
import { auditLogs } from "../shared/audit.ts";
import { BackupWriter } from "../shared/backup/file.ts";
import { sessionShards } from "../shared/backup/shard_requests.ts";
import { restoreBackup, unpause } from "./restore.ts";
import { backupRoutes } from "./routes.ts";
import { ScheduledBackups } from "./schedule.ts";
import { takeBackup } from "./take.ts";

const takeRules: OptionRules<BackupOptions> = {
  signal: option.signal,
  onProgress: option.function,
};
const restoreRules: OptionRules<RestoreOptions> = {
  ...takeRules,
  types: { ...option.strings, accepts: (it) => Array.isArray(it) && option.strings.accepts(it) },
  key: option.string,
  overwrite: option.boolean,
  paused: option.boolean,
};
const defaults = { schedule: "0 3 * * *", keep: 7, maxAge: 26 * 3_600_000 };

const config = z.strictObject({
  folder: z.string().min(1).optional()
    .describe("The folder for scheduled backups, created if missing. Default: none are taken."),
  schedule: z.string().default(defaults.schedule).describe("A cron pattern, in UTC."),
  keep: z.int().min(1).default(defaults.keep).describe("The number of backups kept in the folder."),
  maxAge: duration("26h", { minMs: 1000, maxMs: 366 * 86_400_000 })
    .describe("Health is degraded when the last good backup is older."),
}).refine(
  (it) => it.folder || Object.entries(defaults).every(([key, value]) => Object(it)[key] === value),
  { path: ["folder"], message: "is required for scheduled backups" },
);

/** Takes and restores backups of the cluster's data. */
const plugin: Plugin<Backups> = definePlugin({
  name: "mycnet.backups",
  summary: "Backs up sessions, stores, cron jobs and routing rules, and restores them.",
  provides: backups,
  needs: {
    settings,
    identity,
    spores,
    cron,
    engine: coordination,
    logs: live(replicationLog),
    shards: live(sessionShards),
    audits: live(auditLogs),
  },
  config: config.meta({ "x-remote": [] }),
  permissions: ({ folder }) => folder === undefined ? {} : { read: [folder], write: [folder] },
  setup({ config, needs, host, signal, own, contribute }): Backups {
    const dependencies = { ...needs, host, signal };
    // Workers often share the full nodes' configuration file.
    if (config.folder !== undefined && needs.settings.type === "sclerotia") {
      const folder = resolve(needs.settings.baseDir, config.folder);
      const scheduled = own(new ScheduledBackups(dependencies, needs.cron, { ...config, folder }));
      contribute(privatePaths, folder);
      contribute(healthSources, () => scheduled.health());
      contribute(metricFamilies, scheduled.metric);
    }
    contribute(adminRoutes, backupRoutes(dependencies));
    return {
      take(options = {}) {
        validateStrictly("take", options, takeRules);
        return takeBackup(dependencies, new BackupWriter(host), options);
      },
      async restore(open, options = {}) {
        validateStrictly("restore", options, restoreRules);
        return await restoreBackup(dependencies, open, options);
      },
      unpause: () => unpause(dependencies, {}),
    };
  },
});
export default plugin;
