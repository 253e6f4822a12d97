/** Reports jobs that do not run on schedule in the node's log, health and metrics. */
import type { HealthReport, Host, MetricFamily, MetricsSource, Timer } from "../../../core/mod.ts";

/** How often jobs are checked for the log, in ms. Health and metrics check when they are read. */
const checkMs = 10_000;
/** The most jobs that get a labelled metric. */
const maxLabelled = 100;

const logLines = {
  never: {
    message: "A job will never run: its pattern matches no date",
    remedy: "Correct the day or the month in the pattern.",
  },
  clock: {
    message: "A job's last scheduled time is in the future by this node's clock",
    remedy:
      "Synchronize the clocks, and the job goes on. `mycnet status` names those that differ, except a client's.",
  },
  blocked: {
    message: "A job is overdue: its previous run has not ended",
    remedy: "Give the job a `timeout`, or run it less often.",
  },
  overdue: {
    message: "A job is overdue: no node has started it",
    remedy: "Check `mycnet coordination`, and that a node with this job is not draining.",
  },
  paused: {
    message: "A job is paused by a restore",
    remedy: "Let the restore finish. If it had --paused, run `mycnet restore --unpause`.",
  },
  skipped: {
    message: "A job has not run since it skipped a scheduled time",
    remedy: 'Start it with `mycnet cron run`, or remove `missed: "skip"`.',
  },
} as const;

/** Why a job is not running on schedule. */
export interface JobProblem {
  readonly kind: keyof typeof logLines;
  /** Completes a sentence that starts with the job's name. */
  readonly reason: string;
}

/** A job as the monitor sees it. */
export interface MonitoredJob {
  readonly name: string;
  /** Undefined while the job is on schedule. */
  problem(): JobProblem | undefined;
  /** See `consecutiveFailures` of the job's record. One interrupted run may count as none. */
  readonly consecutiveFailures: number;
}

/** Checks the jobs of one node on its own timer, so it also reports a job whose scheduler is stuck. */
export class JobMonitor {
  /** Runs that this node started, or recorded as lost or skipped. */
  readonly runs: Record<"started" | "failed" | "timedOut" | "lost" | "skipped", number> = {
    started: 0,
    failed: 0,
    timedOut: 0,
    lost: 0,
    skipped: 0,
  };
  /** Each job, with the kind of problem that was last logged for it. */
  readonly #jobs = new Map<MonitoredJob, JobProblem["kind"] | undefined>();
  #timer: Timer | undefined;

  /** Totals for `node.metrics()` and Prometheus. */
  readonly metrics: MetricsSource = {
    category: "jobs",
    gauges: ["registered", "off_schedule"],
    read: () => ({
      registered: this.#jobs.size,
      off_schedule: this.#problems().length,
      runs_started: this.runs.started,
      runs_failed: this.runs.failed,
      runs_timed_out: this.runs.timedOut,
      runs_lost: this.runs.lost,
      runs_skipped: this.runs.skipped,
    }),
  };

  /** Names the jobs that are off schedule. */
  readonly family: MetricFamily = {
    name: "mycnet_job_problem",
    help: "1 for each job that is not running on schedule, with the reason.",
    type: "gauge",
    read: () =>
      this.#problems().slice(0, maxLabelled)
        .map(({ job, kind }) => ({ labels: { cron_job: job, reason: kind }, value: 1 })),
  };

  /** Has the failing jobs first, so that the limit drops those that succeed. */
  readonly failures: MetricFamily = {
    name: "mycnet_cron_consecutive_failures",
    help: "A cron job's runs that have failed or were lost since its last success, on any node.",
    type: "gauge",
    read: () => {
      const byName = new Map(this.#jobs.keys().map((it) => [it.name, it.consecutiveFailures]));
      return Array.from(byName, ([cron_job, value]) => ({ labels: { cron_job }, value }))
        .sort((a, b) => b.value - a.value).slice(0, maxLabelled);
    },
  };

  /** Monitors a job until disposed. */
  add(host: Host, job: MonitoredJob): Disposable {
    this.#jobs.set(job, undefined);
    this.#check(host, job);
    this.#timer ??= host.every(checkMs, () => {
      for (const it of this.#jobs.keys()) this.#check(host, it);
    });
    return {
      [Symbol.dispose]: () => {
        this.#jobs.delete(job);
        if (this.#jobs.size > 0) return;
        this.#timer?.[Symbol.dispose]();
        this.#timer = undefined;
      },
    };
  }

  /** Degraded while any job is off schedule. */
  health(): HealthReport {
    const [first, ...others] = this.#problems();
    if (first === undefined) return { status: "healthy" };
    const more = others.length === 0 ? "" : ` (other jobs off schedule: ${others.length})`;
    const reason = `the job ${JSON.stringify(first.job)} ${first.reason}${more}`;
    // The other problems lie in the job's record or the clocks, and a deploy may be their cure.
    const isOfCode = [first, ...others].some((it) => it.kind === "never");
    return { status: "degraded", reason, ...!isOfCode && { allowsDeploy: true } };
  }

  #problems(): (JobProblem & { readonly job: string })[] {
    return [...this.#jobs.keys()].flatMap((job) => {
      const problem = job.problem();
      return problem === undefined ? [] : { ...problem, job: job.name };
    });
  }

  #check({ log }: Host, job: MonitoredJob): void {
    const problem = job.problem();
    if (problem?.kind === this.#jobs.get(job)) return;
    this.#jobs.set(job, problem?.kind);
    if (problem === undefined) return log.info("A job is on schedule again", { job: job.name });
    const { message, remedy } = logLines[problem.kind];
    log.warn(message, { job: job.name, reason: problem.reason, remedy });
  }
}
