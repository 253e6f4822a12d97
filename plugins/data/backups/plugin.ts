/**
 * The `mycnet.backups` plugin: backups of a running cluster, on request or on a schedule.
 *
 * cut.ts fixes the point in time, take.ts streams it, and restore.ts loads it into any cluster.
 */
import { resolve } from "node:path";
import { z } from "zod";
import {
  type BackupOptions,
  type Backups,
  backups,
  boundedInt,
  coordination,
  cron,
  databases,
  definePlugin,
  duration,
  identity,
  live,
  maybe,
  nonEmptyString,
  option,
  type OptionRules,
  type Permissions,
  type Plugin,
  privatePaths,
  reloadGuards,
  replicationLog,
  type RestoreOptions,
  s3Credentials,
  type Scope,
  settings,
  spores,
  textOf,
  validateStrictly,
} from "../../../core/mod.ts";
import { auditLogs } from "../../shared/node/audit.ts";
import { keyPaths, s3Config, s3Permissions } from "../../shared/backup/s3/config.ts";
import { isS3Url, parseS3Url } from "../../shared/backup/s3/location.ts";
import { restoreComparisons } from "../../shared/backup/partial_restores.ts";
import { sessionShards } from "../../shared/backup/shard_requests.ts";
import { commitParts, deferOnClient, startAll } from "../../shared/node/deferred_part.ts";
import { lazyModule } from "../../shared/node/lazy_module.ts";
import { outboxReceivers } from "../../shared/shards/outbox.ts";
import { OpenedStores } from "./opened_stores.ts";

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
  dryRun: option.boolean,
};
const defaults = { schedule: "0 3 * * *", keep: 7, maxAge: 26 * 3_600_000 };

const folderField = nonEmptyString().superRefine((folder, context) => {
  try {
    if (isS3Url(folder)) parseS3Url(folder);
  } catch (error) {
    context.addIssue(textOf(error));
  }
});

const config = z.strictObject({
  folder: folderField.optional().describe(
    "Where scheduled backups go: a folder, created if missing, or s3://bucket/prefix. " +
      "Default: none are taken.",
  ),
  schedule: z.string().default(defaults.schedule).describe("A cron pattern, in UTC."),
  keep: z.union([boundedInt(1), z.literal("all")]).default(defaults.keep).describe(
    'The number of backups kept in the folder. With "all", none is deleted.',
  ),
  maxAge: duration("26h", { minMs: 1000, maxMs: 366 * 86_400_000 })
    .describe("Health is degraded when the last good backup is older."),
  s3: s3Config.prefault({}).describe("How the schedule and the commands reach an S3 bucket."),
}).refine(
  (it) => it.folder || Object.entries(defaults).every(([key, value]) => Object(it)[key] === value),
  { path: ["folder"], message: "is required for scheduled backups" },
);

type Config = z.output<typeof config>;

function permissions({ folder, s3 }: Config): Permissions {
  if (folder === undefined) return {};
  return isS3Url(folder) ? s3Permissions(s3) : { read: [folder], write: [folder] };
}

const needs = {
  settings,
  identity,
  spores,
  cron: maybe(cron),
  credentials: maybe(s3Credentials),
  engine: coordination,
  logs: live(replicationLog),
  shards: live(sessionShards),
  disks: live(databases),
  audits: live(auditLogs),
  commitParts: live(commitParts),
  receivers: live(outboxReceivers),
  comparisons: live(restoreComparisons),
};

/** The scope of this plugin, for its parts. */
export type BackupsScope = Scope<Config, typeof needs>;

const serverModule = lazyModule(() => import("./server.ts"));

/** Takes and restores backups of the cluster's data. */
const plugin: Plugin<Backups> = definePlugin({
  name: "mycnet.backups",
  summary: "Backs up sessions, stores, cron jobs and routing rules, and restores them.",
  provides: backups,
  needs,
  config: config.meta({ "x-remote": [] }),
  permissions,
  async setup(scope): Promise<Backups> {
    const { config, needs, host, signal, own, contribute } = scope;
    const running = { count: 0 };
    contribute(reloadGuards, {
      holds: () => running.count > 0 ? "a running backup or restore" : undefined,
      uses: [replicationLog, sessionShards, outboxReceivers],
    });
    const dependencies = {
      ...needs,
      running,
      host,
      signal,
      openedStores: own(new OpenedStores(host)),
    };
    const { folder, s3 } = config;
    const { baseDir } = needs.settings;
    for (const path of keyPaths(s3)) contribute(privatePaths, resolve(baseDir, path));
    // Workers often share the full nodes' configuration file.
    if (folder !== undefined && needs.settings.type === "sclerotia") {
      await (await serverModule()).startSchedule(scope, dependencies, folder);
    }
    const server = await deferOnClient(
      scope,
      needs.settings,
      serverModule,
      (it) => it.startServer(scope, dependencies),
      () => startAll(needs.commitParts),
    );
    async function* take(options: BackupOptions): AsyncGenerator<Uint8Array> {
      yield* (await server.get()).take(options);
    }
    return {
      take(options = {}) {
        validateStrictly("take", options, takeRules);
        return take(options);
      },
      async restore(open, options = {}) {
        validateStrictly("restore", options, restoreRules);
        return await (await server.get()).restore(open, options);
      },
      unpause: async () => await (await server.get()).unpause(),
    };
  },
});
export default plugin;
