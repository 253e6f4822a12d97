/** Takes backups as a cron job, and reports when one fails or the last good one is too old. */
import { decode, defined, encode } from "@mycnet/protocols/codec";
import {
  backoffMs,
  codeOf,
  type Cron,
  type CronJob,
  drained,
  errorFields,
  type HealthReport,
  type MetricFamily,
  MycnetError,
  textOf,
} from "../../../core/mod.ts";
import { BackupWriter } from "../../shared/backup/file.ts";
import { backupName, backupOf, isNameOf } from "../../shared/backup/names.ts";
import { scheduleRecord } from "../../shared/backup/records.ts";
import { followKey } from "../../shared/coordination/follow_key.ts";
import { startRun } from "../../shared/coordination/manual_runs.ts";
import type { ClusterClock } from "../../shared/node/cluster_clock.ts";
import { saveAttachments } from "./attachments.ts";
import type { Destination } from "./destination.ts";
import type { BackupDependencies } from "./run.ts";
import {
  healthOfGoodBackup,
  jobName,
  type LastBackup,
  type ScheduleStatus,
  withLastCopies,
} from "./schedule_status.ts";
import { takeBackup } from "./take.ts";

const retries = { initial: 30_000, cap: 3_600_000, least: 0.5 };
/** After so many failures in a row, only the schedule starts further backups. */
const maxFailures = 10;
/** A backup dated further in the future was taken by a clock that was ahead, in ms. */
const maxSkewMs = 60_000;

/** The settings of scheduled backups. */
export interface ScheduleConfig {
  readonly destination: Destination;
  readonly schedule: string;
  readonly keep: number | "all";
  readonly maxAge: number;
  /** Dates the backups. */
  readonly clock: ClusterClock;
}

/** The scheduled backups of one node. Of all nodes that have them, one takes each backup. */
export class ScheduledBackups implements AsyncDisposable {
  readonly #dependencies: BackupDependencies;
  readonly #config: ScheduleConfig;
  readonly #owned = new DisposableStack();
  readonly #job: CronJob;
  #status: ScheduleStatus;
  #retry: Disposable | undefined;

  /** @throws `invalid_argument` for an invalid schedule. */
  constructor(dependencies: BackupDependencies, cron: Cron, config: ScheduleConfig) {
    const { host, engine, identity } = this.#dependencies = dependencies;
    this.#config = config;
    this.#status = { scheduledAt: config.clock.now() };
    let isDrained = false;
    this.#job = cron.schedule(
      { engine, owner: identity.self.id, drains: () => isDrained },
      jobName,
      config.schedule,
      {
        idempotent: true,
        repeatAfterClockReset: true,
        timeout: Math.min(config.maxAge, 2 ** 31 - 1),
      },
      ({ signal }) => this.#take(signal),
    );
    this.#owned.use(host.on(drained, () => void (isDrained = true)));
    let wasStored = false;
    this.#owned.use(followKey(host, engine, scheduleRecord, async (stored) => {
      // A Raft state that has lost the record must not inherit the files of the former one.
      if (stored === undefined && wasStored) this.#status = { scheduledAt: config.clock.now() };
      wasStored = stored !== undefined;
      if (stored !== undefined) {
        this.#status = decode(stored) as ScheduleStatus;
        return this.#planRetry(this.#failures);
      }
      const then = [{ ...scheduleRecord, value: encode(this.#status) }];
      await engine.commit({ if: [{ ...scheduleRecord, revision: 0 }], then });
    }));
  }

  readonly metrics: readonly MetricFamily[] = [{
    name: "mycnet_backup_age_seconds",
    help: "Time since the last good scheduled backup started, or since backups were scheduled.",
    type: "gauge",
    read: () => [{ labels: {}, value: this.#ageMs / 1000 }],
  }, {
    name: "mycnet_backup_consecutive_failures",
    help: "Scheduled backups that have failed since the last one that succeeded.",
    type: "gauge",
    read: () => [{ labels: {}, value: this.#failures }],
  }];

  health(): HealthReport {
    const { scheduledAt, takenAt, error } = this.#status;
    const isOverdue = this.#ageMs > this.#config.maxAge;
    if (!isOverdue && error === undefined) return healthOfGoodBackup(this.#status);
    const what = takenAt ? "the last good backup is from" : "no backup has succeeded since";
    let reason = `${what} ${new Date(takenAt ?? scheduledAt).toISOString()}`;
    if (isOverdue) reason += ", which exceeds maxAge";
    if (error !== undefined) reason += `; the latest failed ${error}`;
    return {
      status: "degraded",
      reason: `${reason}; \`mycnet cron run ${jobName}\` takes one now`,
      allowsDeploy: true,
    };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#owned.dispose();
    this.#retry?.[Symbol.dispose]();
    await this.#job[Symbol.asyncDispose]();
  }

  get #ageMs(): number {
    const { scheduledAt, takenAt = scheduledAt } = this.#status;
    return Math.max(0, this.#config.clock.now() - takenAt);
  }

  get #failures(): number {
    const { error, failures = 1 } = this.#status;
    return error === undefined ? 0 : failures;
  }

  /** A second cluster from the same configuration has another, so it touches none of these files. */
  get #scheduleId(): string {
    return Math.floor(this.#status.scheduledAt).toString(36);
  }

  /** Every node plans the retry, so it survives a restart. Runs of a cron job never overlap. */
  #planRetry(failures: number): void {
    const { host, engine, signal } = this.#dependencies;
    this.#retry?.[Symbol.dispose]();
    const { takenAt = -Infinity, startedAt = Infinity } = this.#status;
    // Another backup would not help if only the deletion of older ones has failed.
    const wasSaved = takenAt >= startedAt && takenAt <= this.#config.clock.now() + maxSkewMs;
    if (this.#failures === 0 || wasSaved || failures >= maxFailures || this.#owned.disposed) return;
    this.#retry = host.after(backoffMs(retries, failures - 1, host.random()), () => {
      startRun({ host, engine, signal }, jobName).catch(() => this.#planRetry(failures + 1));
    });
  }

  async #take(signal: AbortSignal): Promise<void> {
    const { self } = this.#dependencies.identity;
    const time = this.#config.clock.now();
    let saved: LastBackup = {};
    let isLoaded = false;
    try {
      await this.#load(signal);
      isLoaded = true;
      await this.#removeLeftovers(time, signal);
      await this.#store({ ...this.#status, startedAt: time });
      saved = withLastCopies(await this.#save(time, signal), this.#status);
      await this.#removeExpired(time, saved, signal);
    } catch (cause) {
      // A stop is no failure: the job is idempotent, so this backup starts again.
      if (this.#owned.disposed || codeOf(signal.reason) === "aborted") throw cause;
      const error = `on "${self.id}": ${textOf(cause)}`;
      // This node reports the failure even if the cluster cannot store it.
      this.#status = { ...this.#status, ...saved, error, failures: this.#failures + 1 };
      this.#planRetry(this.#failures);
      if (isLoaded) await this.#store(this.#status).catch(() => {});
      throw cause;
    }
    await this.#store({ scheduledAt: this.#status.scheduledAt, ...saved });
  }

  /** The Raft state comes after the data, so that it lists every type of that file. */
  async #save(takenAt: number, signal: AbortSignal): Promise<LastBackup> {
    const { host, identity: { self } } = this.#dependencies;
    const { destination } = this.#config;
    let omittedTypes: readonly string[] | undefined;
    const parts = takeBackup(this.#dependencies, new BackupWriter(host), {
      signal,
      isScheduled: true,
      onOmitted: (types) => void (omittedTypes = types),
    });
    const name = backupName(self.cluster, takenAt, this.#scheduleId);
    const path = await destination.save(name, parts, signal);
    const omittedFiles = await saveAttachments(this.#dependencies, destination, name, signal);
    host.log.info("Took a backup.", defined({ path, omittedTypes }));
    return { takenAt, omittedTypes, omittedFiles };
  }

  /** `mycnet backup` may be running, so its uploads count as abandoned only after a backup's time limit. */
  async #removeLeftovers(time: number, signal: AbortSignal): Promise<void> {
    const { host, identity: { self: { cluster } } } = this.#dependencies;
    const expired = backupName(cluster, time - this.#config.maxAge);
    const isAbandoned = (name: string) =>
      isNameOf(cluster, backupOf(name), this.#scheduleId) ||
      (isNameOf(cluster, name) && name < expired);
    try {
      await this.#config.destination.removeLeftovers(isAbandoned, signal);
    } catch (error) {
      signal.throwIfAborted();
      host.log.warn("Could not remove the leftovers of earlier backups.", errorFields(error));
    }
  }

  async #removeExpired(
    time: number,
    { lastCopies = [] }: LastBackup,
    signal: AbortSignal,
  ): Promise<void> {
    const { destination, keep } = this.#config;
    if (keep === "all") return;
    const { cluster } = this.#dependencies.identity.self;
    try {
      const files = Map.groupBy(await destination.names(signal), backupOf);
      // Backups that a wrong clock has dated later must not displace those taken since. They stay,
      // because this clock may be the wrong one.
      const newName = backupName(cluster, time, this.#scheduleId);
      const others = [...files.keys()]
        .filter((it) => it < newName && isNameOf(cluster, it, this.#scheduleId));
      const needed = lastCopies.map(([, takenAt]) =>
        backupName(cluster, takenAt, this.#scheduleId)
      );
      const expired = others.sort().reverse().slice(keep - 1).filter((it) => !needed.includes(it));
      for (const name of expired.flatMap((it) => files.get(it)!)) {
        await destination.remove(name, signal);
      }
    } catch (cause) {
      const message = `the backup was saved, but older ones were not deleted: ${textOf(cause)}`;
      const remedy = 'Let the node list and delete the backups, or set keep to "all".';
      throw new MycnetError("unavailable", message, { cause, remedy });
    }
  }

  /** A backup that is made up for at the node's start may come before the watch's first value. */
  async #load(signal: AbortSignal): Promise<void> {
    const { table, key } = scheduleRecord;
    const { entries: [entry] } = await this.#dependencies.engine.read(table, { key, signal });
    if (entry !== undefined) this.#status = decode(entry.value) as ScheduleStatus;
  }

  async #store(status: ScheduleStatus): Promise<void> {
    await this.#dependencies.engine.commit({
      then: [{ ...scheduleRecord, value: encode(defined(status)) }],
    });
  }
}
