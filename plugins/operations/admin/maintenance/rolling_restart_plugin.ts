/** The `mycnet.rolling-restart` plugin: runs a rolling restart for the node's own program. */
import {
  definePlugin,
  emptyConfig,
  maintenance,
  type Plugin,
  type RollingRestarts,
  rollingRestarts,
  services,
} from "../../../../core/mod.ts";
import { lazyModule } from "../../../shared/node/lazy_module.ts";

const restartModule = lazyModule(() => import("./rolling_restart.ts"));

/** It has no dependency, so a restart in progress outlives a reload. */
const plugin: Plugin<RollingRestarts> = definePlugin({
  name: "mycnet.rolling-restart",
  summary: "Restarts the cluster's nodes one at a time, for node.cluster.rollingRestart.",
  provides: rollingRestarts,
  needs: {},
  config: emptyConfig,
  setup: ({ host }): RollingRestarts => ({
    async run(node, options) {
      const current = () => ({
        maintenance: node.get(maintenance),
        services: node.get(services).list(),
      });
      const { ownChannel, RollingRestart } = await restartModule();
      const restart = new RollingRestart(ownChannel(node.id, current), host, options);
      await restart.prepare();
      return await restart.run();
    },
  }),
});
export default plugin;
