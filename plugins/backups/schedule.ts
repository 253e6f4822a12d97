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
  /** When this cluster first scheduled backups. */
  readonly scheduledAt: number;
  /** When the last good backup started. */
  readonly takenAt?: number;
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
    this.#status = { scheduledAt: host.wallTime() };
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
    const { scheduledAt, takenAt, error } = this.#status;
    const what = takenAt ? "the last good backup is from" : "no backup has succeeded since";
    const since = new Date(takenAt ?? scheduledAt).toISOString();
    const reason = `${what} ${since}, which exceeds maxAge` +
      (error === undefined ? "" : `; the latest failed ${error}`);
    return { status: "degraded", reason };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#owned.dispose();
    await this.#job[Symbol.asyncDispose]();
  }

  get #ageMs(): number {
    const { scheduledAt, takenAt = scheduledAt } = this.#status;
    return Math.max(0, this.#dependencies.host.wallTime() - takenAt);
  }

  async #take(signal: AbortSignal): Promise<void> {
    const { host, engine, identity: { self } } = this.#dependencies;
    const time = host.wallTime();
    const store = (status: Status) =>
      engine.commit({ then: [{ ...statusRecord, value: encode(status) }] });
    try {
      const parts = takeBackup(this.#dependencies, new BackupWriter(host), { signal });
      const target = { ...this.#config, ...this.#status, cluster: self.cluster, time };
      const path = await saveBackup(target, parts);
      host.log.info("Took a backup.", { path });
    } catch (error) {
      await store({ ...this.#status, error: `on "${self.id}": ${textOf(error)}` }).catch(() => {});
      throw error;
    }
    await store({ scheduledAt: this.#status.scheduledAt, takenAt: time });
  }
}
