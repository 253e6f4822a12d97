/**
 * The `mycnet.backups` plugin: backups of a running cluster, on request or on a schedule.
 *
 * cut.ts fixes the point in time, take.ts streams it, and restore.ts loads it into any cluster.
 */
import { resolve } from "node:path";
import {
  type BackupOptions,
  type Backups,
  backups,
  definePlugin,
  option,
  type OptionRule,
  type OptionRules,
  type Permissions,
  type Plugin,
  privatePaths,
  reloadGuards,
  replicationLog,
  type RestoreOptions,
  validateStrictly,
} from "../../../core/mod.ts";
import { keyPaths, s3Permissions } from "../../shared/backup/s3/config.ts";
import { isS3Url } from "../../shared/backup/s3/location.ts";
import { deferOnClient } from "../../shared/node/deferred_part.ts";
import { lazyModule } from "../../shared/node/lazy_module.ts";
import { shards } from "../shards/contract.ts";
import { outboxReceivers } from "../shards/outbox/receiver.ts";
import { type BackupsConfig, config } from "./config.ts";
import { needs } from "./needs.ts";
import { OpenedStores } from "./opened_stores.ts";

const takeRules: OptionRules<BackupOptions> = {
  signal: option.signal,
  onProgress: option.function,
};
const list: OptionRule = {
  ...option.strings,
  accepts: (it) => Array.isArray(it) && option.strings.accepts(it),
};
const restoreRules: OptionRules<RestoreOptions> = {
  ...takeRules,
  types: list,
  lostNodes: list,
  key: option.string,
  lost: option.boolean,
  stores: option.boolean,
  overwrite: option.boolean,
  paused: option.boolean,
  dryRun: option.boolean,
};

function permissions({ folder, s3 }: BackupsConfig): Permissions {
  if (folder === undefined) return {};
  return isS3Url(folder) ? s3Permissions(s3) : { read: [folder], write: [folder] };
}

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
      uses: [replicationLog, shards, outboxReceivers],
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
