/** The `mycnet.cron` plugin: jobs that run at set times, once in the cluster. */
import {
  type Coordination,
  coordination,
  type Cron,
  cron,
  type CronRecord,
  definePlugin,
  emptyConfig,
  healthSources,
  holders,
  ingressClosing,
  live,
  metricFamilies,
  metricsSources,
  type Plugin,
} from "../../../core/mod.ts";
import { suspects } from "../../shared/calls/suspects.ts";
import { clockChecks, ClusterClock } from "../../shared/node/cluster_clock.ts";
import {
  type ApplicationSource,
  applicationSources,
} from "../../shared/views/application_status.ts";
import { consecutiveFailures, cronRecords } from "../../shared/coordination/cron_records.ts";
import { Schedule } from "./schedule.ts";
import { JobMonitor } from "./monitor.ts";
import { guardOnceUsed } from "../../shared/node/owner_guard.ts";
import { QuiesceState } from "../../shared/node/running_work.ts";
import { registerJob } from "./registration.ts";

/** A job that no node has started for this long after it was due counts as removed, in ms. */
const removedAfterMs = 24 * 60 * 60_000;

/** Its one required dependency has no settings, so its counters outlive every reload. */
const plugin: Plugin<Cron> = definePlugin({
  name: "mycnet.cron",
  summary: "Cron jobs that run once in the cluster, on any coordination plugin.",
  provides: cron,
  needs: { suspects, clocks: live(clockChecks), engines: live(coordination) },
  config: emptyConfig,
  setup(scope): Cron {
    const { host, needs: { suspects, clocks, engines }, contribute, own } = scope;
    const clock = new ClusterClock(host, clocks);
    const monitor = new JobMonitor();
    contribute(healthSources, () => monitor.health());
    contribute(metricsSources, monitor.metrics);
    contribute(metricFamilies, monitor.family);
    contribute(metricFamilies, monitor.failures);
    contribute(applicationSources, cronSource(clock, engines));
    // From the first stage of a stop or drain, runs are left to the nodes that can finish them.
    let isWindingDown = false;
    const windDown = (): void => {
      isWindingDown = true;
    };
    own(host.on(ingressClosing, windDown));
    const quiescing = new QuiesceState();
    contribute(holders, {
      stage: "work",
      holdings: () => [],
      handOver: windDown,
      quiesce(signal, wait) {
        quiescing.add(signal, wait);
        return () => []; // Each job lists its own run.
      },
    });
    const noteUse = guardOnceUsed(scope, "cron jobs", [coordination]);
    return {
      schedule(contender, ...job) {
        noteUse();
        const drains = (): boolean => isWindingDown || contender.drains();
        const isHeldBack = (): boolean => quiescing.isActive;
        const setup = { ...contender, drains, isHeldBack, host, monitor, suspects, clock };
        return registerJob(scope, setup, ...job);
      },
    };
  },
});
export default plugin;

/** Reports the jobs whose latest run has failed or was lost. */
function cronSource(
  clock: ClusterClock,
  engines: Iterable<Coordination>,
): ApplicationSource {
  return {
    part: "cron",
    async read(options) {
      const [engine] = engines;
      if (engine === undefined) return {};
      const records = await cronRecords(engine, options);
      const failingCronJobs = records
        .filter((it) => consecutiveFailures(it.runs) > 0 && !isRemoved(it, clock.now()))
        .map(({ name, runs }) => ({ job: name, count: consecutiveFailures(runs) }));
      return failingCronJobs.length === 0 ? {} : { failingCronJobs };
    },
  };
}

/** A job's record outlives its code, and no later run would ever clear its failure. */
function isRemoved({ pattern, timeZone, last, runs }: CronRecord, nowMs: number): boolean {
  const activeAt = Math.max(last, runs[0].startedAt);
  if (nowMs - activeAt <= removedAfterMs) return false;
  try {
    const dueAt = new Schedule(pattern, timeZone).after(activeAt) ?? activeAt;
    return nowMs - dueAt > removedAfterMs;
  } catch {
    return false; // A newer release may accept more patterns.
  }
}
