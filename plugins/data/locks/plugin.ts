/** The `mycnet.locks` plugin: locks, leader elections and the check of fencing tokens. */
import {
  type Candidacy,
  coordination,
  definePlugin,
  emptyConfig,
  live,
  type Locks,
  locks,
  type Plugin,
  settings,
} from "../../../core/mod.ts";
import { checkName } from "../../shared/coordination/names.ts";
import { deferOnClient } from "../../shared/node/deferred_part.ts";
import { lazyModule } from "../../shared/node/lazy_module.ts";
import { Fences } from "./fences.ts";

const contendingModule = lazyModule(() => import("./contending.ts"));

/** Its dependencies are weak, so the tokens that it has seen outlive every reload. */
const plugin: Plugin<Locks> = definePlugin({
  name: "mycnet.locks",
  summary: "Locks, leader elections and fencing tokens, on any coordination plugin.",
  provides: locks,
  needs: { engines: live(coordination), settings: live(settings) },
  config: emptyConfig,
  async setup(scope): Promise<Locks> {
    const { host, needs } = scope;
    const [node] = needs.settings;
    const part = await deferOnClient(scope, node, contendingModule, (it) => it);
    const fences = new Fences(() => [...needs.engines][0]);
    return {
      lock: (contender, name, options) =>
        part.use((it) => it.takeLock({ ...contender, host }, name, options)),
      elect(contender, name, run) {
        checkName(name);
        let candidacy: Candidacy | undefined;
        const registration = part.register((it) =>
          candidacy = it.joinElection({ ...contender, host }, name, run)
        );
        return {
          get elected() {
            return candidacy?.elected ?? false;
          },
          [Symbol.asyncDispose]: () => registration[Symbol.asyncDispose](),
        };
      },
      admit: (fields) => fences.admit(fields),
    };
  },
});
export default plugin;
