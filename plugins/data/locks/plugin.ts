/** The `mycnet.locks` plugin: locks, leader elections and the check of fencing tokens. */
import {
  coordination,
  definePlugin,
  emptyConfig,
  live,
  type Locks,
  locks,
  type Plugin,
  tableUsed,
  validateOptions,
} from "../../../core/mod.ts";
import * as rules from "../../../core/node/option_rules.ts";
import { takeLock } from "../../shared/coordination/locks.ts";
import { lockTable } from "../../shared/coordination/names.ts";
import { Fences } from "./fences.ts";
import { guardOnceUsed } from "../../shared/node/owner_guard.ts";
import { standForElection } from "./candidacy.ts";

/** Its dependencies are weak, so the tokens that it has seen outlive every reload. */
const plugin: Plugin<Locks> = definePlugin({
  name: "mycnet.locks",
  summary: "Locks, leader elections and fencing tokens, on any coordination plugin.",
  provides: locks,
  needs: { engines: live(coordination) },
  config: emptyConfig,
  setup(scope): Locks {
    const { host, needs } = scope;
    const fences = new Fences(() => [...needs.engines][0]);
    const noteLock = guardOnceUsed(scope, "locks", [coordination]);
    const noteElection = guardOnceUsed(scope, "elections", [coordination]);
    return {
      lock(contender, name, options) {
        validateOptions("lock", options, rules.lock);
        noteLock();
        host.emit(tableUsed, lockTable("lock/", `${name}`));
        return takeLock({ ...contender, host }, name, options);
      },
      elect(contender, name, run) {
        noteElection();
        host.emit(tableUsed, lockTable("election/", `${name}`));
        return standForElection(scope, contender, name, run);
      },
      admit: (fields) => fences.admit(fields),
    };
  },
});
export default plugin;
