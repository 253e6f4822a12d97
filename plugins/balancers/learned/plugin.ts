/**
 * A balancer that learns each server's latency by method, input size and load. Calls without a
 * model, such as streams, are balanced as by `adaptive`.
 */
import { cheaperOfTwo } from "@mycnet/protocols/balancing";
import { z } from "zod";
import {
  type Balancer,
  balancer,
  definePlugin,
  type Plugin,
  type Selection,
} from "../../../core/mod.ts";
import { adaptiveExponents } from "../../shared/calls/balancing.ts";
import { LruCache } from "../../shared/collections/lru_cache.ts";
import { LearnedChooser } from "./chooser.ts";

/** The number of methods with models, over all services. The least recently used is evicted. */
export const maxMethods = 256;

function keyOf({ subject, method = "" }: Selection): string {
  return `${subject}/${method}`;
}

/** The `mycnet.learned` balancer plugin. */
const plugin: Plugin<Balancer> = definePlugin({
  name: "mycnet.learned",
  summary: "Avoids nodes that it predicts to be slow for a call's method and input size.",
  provides: balancer,
  needs: {},
  config: z.strictObject({}).meta({ "x-remote": [] }),
  setup({ id, host }): Balancer {
    const methods = new LruCache<LearnedChooser>(maxMethods);
    const random = () => host.random();
    return {
      id,
      select: (candidates, selection) =>
        methods.get(keyOf(selection))?.choose(candidates, selection.inputBytes, random) ??
          cheaperOfTwo(candidates, adaptiveExponents, random),
      observeAttempt(candidate, selection) {
        const key = keyOf(selection);
        const chooser = methods.get(key) ?? methods.set(key, new LearnedChooser());
        return chooser.observe(candidate, selection.inputBytes ?? 0);
      },
      predictLatency: (candidate, selection) =>
        methods.get(keyOf(selection))?.predictMs(candidate, selection.inputBytes),
    };
  },
});
export default plugin;
