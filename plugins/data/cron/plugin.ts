/** The `mycnet.cron` plugin: jobs that run at set times, once in the cluster. */
import {
  coordination,
  type Cron,
  cron,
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
import { applicationSources } from "../../shared/views/application_status.ts";
import { cronSource } from "./application.ts";
import { JobMonitor } from "./monitor.ts";
import { guardOnceUsed } from "../../shared/node/owner_guard.ts";
import { QuiesceState } from "../../shared/node/running_work.ts";
import { registerJob } from "./registration.ts";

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
