/** A node's part in an election, from its registration until the node drains. */
import {
  type Candidacy,
  type Contender,
  holders,
  type Leadership,
  type Needs,
  raceTimeout,
  type Scope,
} from "../../../core/mod.ts";
import { joinElection } from "../../shared/coordination/elections.ts";
import { checkLockName } from "../../shared/coordination/names.ts";
import { guardOwner } from "../../shared/node/owner_guard.ts";
import { ReloadGates } from "../../shared/node/reload_gate.ts";

/** Implements `Locks.elect`. A drained node may be switched off, so it withdraws. */
export function standForElection(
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
