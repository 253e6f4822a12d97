/** The `mycnet.locks` plugin: locks, leader elections and the check of fencing tokens. */
import {
  coordination,
  definePlugin,
  emptyConfig,
  live,
  type Locks,
  locks,
  type Plugin,
} from "../../../core/mod.ts";
import { joinElection } from "../../shared/coordination/elections.ts";
import { takeLock } from "../../shared/coordination/locks.ts";
import { Fences } from "./fences.ts";

/** Its only dependency is weak, so the tokens that it has seen outlive every reload. */
const plugin: Plugin<Locks> = definePlugin({
  name: "mycnet.locks",
  summary: "Locks, leader elections and fencing tokens, on any coordination plugin.",
  provides: locks,
  needs: { engines: live(coordination) },
  config: emptyConfig,
  setup({ host, needs }): Locks {
    const fences = new Fences(() => [...needs.engines][0]);
    return {
      lock: (contender, name, options) => takeLock({ ...contender, host }, name, options),
      elect: (contender, name, run) => joinElection({ ...contender, host }, name, run),
      admit: (fields) => fences.admit(fields),
    };
  },
});
export default plugin;
