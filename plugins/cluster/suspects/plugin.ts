/** The `mycnet.suspects` plugin. Its rule is in plugins/shared/calls/suspects.ts. */
import {
  definePlugin,
  emptyConfig,
  healthSources,
  metricFamilies,
  type Plugin,
} from "../../../core/mod.ts";
import { type Suspects, suspects } from "../../shared/calls/suspects.ts";
import { healthOf } from "../../shared/node/health.ts";
import { SuspectLimiter } from "./limiter.ts";

/** Keeps work apart that may have killed a process. */
const plugin: Plugin<Suspects> = definePlugin({
  name: "mycnet.suspects",
  summary: "Keeps work apart that may have killed a process, so that its culprit is found.",
  provides: suspects,
  needs: {},
  config: emptyConfig,
  setup({ host, own, contribute }): Suspects {
    const limiter = own(new SuspectLimiter(host));
    contribute(healthSources, () => healthOf(undefined, limiter.problem));
    contribute(metricFamilies, {
      name: "mycnet_suspects_running",
      help: "Running work that has lost its process at least twice in a row.",
      type: "gauge",
      read: () => [{ labels: {}, value: limiter.running }],
    });
    return limiter;
  },
});
export default plugin;
