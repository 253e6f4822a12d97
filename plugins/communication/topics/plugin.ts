/** The `mycnet.topics` plugin: publish and subscribe. README.md explains its design. */
import { definePlugin, emptyConfig, type Plugin, type Topics, topics } from "../../../core/mod.ts";
import { deferOnClient } from "../../shared/node/deferred_part.ts";
import { lazyModule } from "../../shared/node/lazy_module.ts";
import { needs } from "./needs.ts";

const serverModule = lazyModule(() => import("./server.ts"));

const plugin: Plugin<Topics> = definePlugin({
  name: "mycnet.topics",
  summary: "Publish and subscribe between running nodes.",
  provides: topics,
  needs,
  config: emptyConfig,
  async setup(scope): Promise<Topics> {
    const { self } = scope.needs.identity;
    const part = await deferOnClient(scope, self, serverModule, (it) => it.startServer(scope));
    return {
      loading: () => part.current === undefined ? part.get() : undefined,
      publish: (subject, value) => part.current!.publish(subject, value),
      subscribe: (subscriber) => part.current!.subscribe(subscriber),
    };
  },
});
export default plugin;
