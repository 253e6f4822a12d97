/** The `mycnet.locks` plugin: locks, leader elections and the check of fencing tokens. */
import {
  type Candidacy,
  type Contender,
  coordination,
  definePlugin,
  emptyConfig,
  holders,
  type Leadership,
  live,
  type Locks,
  locks,
  type Needs,
  type Plugin,
  raceTimeout,
  type Scope,
  tableUsed,
  validateOptions,
} from "../../../core/mod.ts";
import * as rules from "../../../core/node/option_rules.ts";
import { takeLock } from "../../shared/coordination/locks.ts";
import { checkLockName, lockTable } from "../../shared/coordination/names.ts";
import { Fences } from "./fences.ts";
import { guardOnceUsed, guardOwner } from "../../shared/node/owner_guard.ts";
import { joinElection } from "../../shared/coordination/elections.ts";
import { ReloadGates } from "../../shared/node/reload_gate.ts";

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

/** Implements `Locks.elect`. A drained node may be switched off, so it withdraws. */
function standForElection(
  { host, contribute }: Pick<Scope<unknown, Needs>, "host" | "contribute">,
  contender: Contender,
  name: string,
  run: (leadership: Leadership) => unknown,
): Candidacy {
  checkLockName(name);
  if (contender.drains()) return { elected: false, [Symbol.asyncDispose]: () => Promise.resolve() };
  // A term has no end that a reload could wait for.
  const gate = new ReloadGates(host, "background").create();
  const lead = async (leadership: Leadership): Promise<void> => {
    const { signal } = leadership;
    if (gate.isHolding) await gate.opened({ signal });
    if (!signal.aborted) await gate.observe(() => run(leadership));
  };
  const candidate = joinElection({ ...contender, host }, name, lead);
  const withdraw = async (): Promise<void> => await candidate[Symbol.asyncDispose]();
  const holder = contribute(holders, {
    stage: "last",
    holdings: () => [],
    async handOver({ operation, timeoutMs }) {
      const mustWait = operation === "drain" || candidate.elected;
      const withdrawn = withdraw().catch(() => {}); // Its owner's cleanup reports a failure.
      if (mustWait) await raceTimeout(host, timeoutMs, withdrawn, () => {});
    },
  });
  return guardOwner(
    {
      get elected() {
        return candidate.elected;
      },
      async [Symbol.asyncDispose]() {
        await Promise.all([withdraw(), holder[Symbol.asyncDispose]()]);
      },
    },
    undefined,
    gate.addOwner,
  );
}
