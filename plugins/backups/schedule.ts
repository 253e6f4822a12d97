/** Takes backups as a cron job, and reports when the last good one is too old. */
import { decode, encode } from "@mycnet/protocols/codec";
import { textOf } from "@mycnet/protocols/text";
import type { Cron, CronJob } from "../../core/contracts/cron.ts";
import { drained } from "../../core/contracts/node.ts";
import type { HealthReport, MetricFamily } from "../../core/contracts/telemetry.ts";
import { BackupWriter } from "../shared/backup/file.ts";
import { backupsTable } from "../shared/backup/records.ts";
import { followKey } from "../shared/coordination/follow_key.ts";
import { saveBackup } from "./folder.ts";
import type { BackupDependencies } from "./run.ts";
import { takeBackup } from "./take.ts";

const jobName = "mycnet.backups";
const statusRecord = { table: backupsTable, key: "schedule" } as const;

/** The settings of scheduled backups. */
export interface ScheduleConfig {
  readonly folder: string;
  readonly schedule: string;
  readonly keep: number;
  readonly maxAge: number;
}

/** It is stored, so that all nodes agree and no restart makes a missing backup look recent. */
interface Status {
  /** When the last good backup started, or else when backups were first scheduled. */
  readonly since: number;
  readonly hasBackup: boolean;
  /** Why the latest backup failed, if it did. */
  readonly error?: string;
}

/** The scheduled backups of one node. Of all nodes that have them, one takes each backup. */
export class ScheduledBackups implements AsyncDisposable {
  readonly #dependencies: BackupDependencies;
  readonly #config: ScheduleConfig;
  readonly #owned = new DisposableStack();
  readonly #job: CronJob;
  #status: Status;

  /** @throws `invalid_argument` for an invalid schedule. */
  constructor(dependencies: BackupDependencies, cron: Cron, config: ScheduleConfig) {
    const { host, engine, identity } = this.#dependencies = dependencies;
    this.#config = config;
    this.#status = { since: host.wallTime(), hasBackup: false };
    let isDrained = false;
    this.#job = cron.schedule(
      { engine, owner: identity.self.id, drains: () => isDrained },
      jobName,
      config.schedule,
      { idempotent: true, missed: "once", timeout: Math.min(config.maxAge, 2 ** 31 - 1) },
      ({ signal }) => this.#take(signal),
    );
    this.#owned.use(host.on(drained, () => void (isDrained = true)));
    this.#owned.use(followKey(host, engine, statusRecord, async (stored) => {
      if (stored !== undefined) return void (this.#status = decode(stored) as Status);
      const then = [{ ...statusRecord, value: encode(this.#status) }];
      await engine.commit({ if: [{ ...statusRecord, revision: 0 }], then });
    }));
  }

  readonly metric: MetricFamily = {
    name: "mycnet_backup_age_seconds",
    help: "Time since the last good scheduled backup started, or since backups were scheduled.",
    type: "gauge",
    read: () => [{ labels: {}, value: this.#ageMs / 1000 }],
  };

  health(): HealthReport {
    if (this.#ageMs <= this.#config.maxAge) return { status: "healthy" };
    const { since, hasBackup, error } = this.#status;
    const what = hasBackup ? "the last good backup is from" : "no backup has succeeded since";
    const reason = `${what} ${new Date(since).toISOString()}, which exceeds maxAge` +
      (error === undefined ? "" : `; the latest failed ${error}`);
    return { status: "degraded", reason };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#owned.dispose();
    await this.#job[Symbol.asyncDispose]();
  }

  get #ageMs(): number {
    return Math.max(0, this.#dependencies.host.wallTime() - this.#status.since);
  }

  async #take(signal: AbortSignal): Promise<void> {
    const { host, engine, identity: { self } } = this.#dependencies;
    const time = host.wallTime();
    const store = (status: Status) =>
      engine.commit({ then: [{ ...statusRecord, value: encode(status) }] });
    try {
      const parts = takeBackup(this.#dependencies, new BackupWriter(host), { signal });
      const path = await saveBackup({ ...this.#config, cluster: self.cluster, time }, parts);
      host.log.info("Took a backup.", { path });
    } catch (error) {
      await store({ ...this.#status, error: `on "${self.id}": ${textOf(error)}` }).catch(() => {});
      throw error;
    }
    await store({ since: time, hasBackup: true });
  }
}
