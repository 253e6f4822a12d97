/** The `mycnet.cron` plugin: jobs that run at set times, once in the cluster. */
import {
  type Cron,
  cron,
  type CronJob,
  definePlugin,
  emptyConfig,
  healthSources,
  live,
  metricFamilies,
  metricsSources,
  type Plugin,
  settings,
} from "../../../core/mod.ts";
import { suspects } from "../../shared/calls/suspects.ts";
import { deferOnClient } from "../../shared/node/deferred_part.ts";
import { lazyModule } from "../../shared/node/lazy_module.ts";
import { parseJob } from "./arguments.ts";
import { JobMonitor } from "./monitor.ts";

const jobModule = lazyModule(() => import("./job.ts"));

/** Its one strong dependency has no settings, so its counters outlive every reload. */
const plugin: Plugin<Cron> = definePlugin({
  name: "mycnet.cron",
  summary: "Cron jobs that run once in the cluster, on any coordination plugin.",
  provides: cron,
  needs: { suspects, settings: live(settings) },
  config: emptyConfig,
  async setup(scope): Promise<Cron> {
    const { host, needs: { suspects, settings: [node] }, contribute } = scope;
    const part = await deferOnClient(scope, node, jobModule, (it) => it.runCron);
    const monitor = new JobMonitor();
    contribute(healthSources, () => monitor.health());
    contribute(metricsSources, monitor.metrics);
    contribute(metricFamilies, monitor.family);
    return {
      schedule(contender, name, pattern, options, handler) {
        const setup = { ...contender, host, monitor, suspects };
        if (part.current !== undefined) return part.current(setup, name, pattern, options, handler);
        const { schedule } = parseJob(name, pattern, options);
        let job: CronJob | undefined;
        const registration = part.register((runCron) =>
          job = runCron(setup, name, pattern, options, handler)
        );
        return {
          name,
          get next() {
            if (job !== undefined) return job.next;
            const nextMs = schedule.after(host.wallTime());
            return nextMs === undefined ? undefined : new Date(nextMs);
          },
          [Symbol.asyncDispose]: () => registration[Symbol.asyncDispose](),
        };
      },
    };
  },
});
export default plugin;
