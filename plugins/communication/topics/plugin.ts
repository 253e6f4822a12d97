/** The `mycnet.topics` plugin: publish and subscribe. README.md explains its design. */
import { definePlugin, emptyConfig, type Plugin, type Topics, topics } from "../../../core/mod.ts";
import { deferOnClient } from "../../shared/node/deferred_part.ts";
import { lazyModule } from "../../shared/node/lazy_module.ts";
import { needs } from "./needs.ts";
import { serveTopic } from "./served_topic.ts";
import { TypedTopics } from "./typed_topics.ts";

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
    const typed = scope.lasting("typed", () => new TypedTopics(scope.host, scope.closing));
    scope.own(typed.attach(part));
    const { publish, subscribe } = typed as unknown as Topics;
    const { services } = scope.needs;
    return {
      publish,
      subscribe,
      serve: (topic, options) =>
        serveTopic({ services, subscribe: typed.add }, topic, options as never),
    };
  },
});
export default plugin;
