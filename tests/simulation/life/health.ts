/** Checks that health is bad while something is wrong, and good again afterwards. */
import { coordination } from "../../../core/contracts/coordination.ts";
import { isUp, watchHealth } from "../liveness.ts";
import type { Cluster, Member } from "./cluster.ts";
import type { Failure } from "./faults.ts";
import type { Ledgers } from "./ledger.ts";
import type { LifeState } from "./state.ts";

/** The time that health may take to notice a fault, in ms. */
const noticeMs = 30_000;
/** The time that health may take to recover, apart from copying, in ms. */
const recoverMs = 150_000;

function reasonsOf(member: Member): string[] {
  if (!isUp(member)) return [];
  return member.value.health().reasons.map((it) => `${member.name}: ${it}`);
}

function delaysOf(member: Member): string[] {
  if (!isUp(member)) return [`${member.name} is down`];
  const { waitingFor } = member.value.health();
  return waitingFor === undefined ? [] : [`${member.name} waits ${waitingFor}`];
}

interface Dependencies extends LifeState {
  readonly cluster: Cluster;
  readonly ledgers: Ledgers;
}

export class Health {
  readonly #life: Dependencies;
  #lastBadMs = 0;

  constructor(life: Dependencies) {
    this.#life = life;
  }

  /** Samples health, and compares it with the true state of the shards. */
  monitor(): Disposable {
    const { sim, cluster } = this.#life;
    const stack = new DisposableStack();
    stack.use(watchHealth(sim, cluster.hosts));
    const sample = () => {
      if (!this.#life.isDisturbed) return;
      if (cluster.members.some((it) => reasonsOf(it).length > 0)) this.#lastBadMs = sim.now;
    };
    stack.adopt(setInterval(sample, 1000), clearInterval);
    return stack;
  }

  /** Fails unless the faults excuse a failure, and health has noticed them in time. */
  explainFailure(problem: string, failure: Failure, cause: unknown): void {
    const { sim, faults, disturbedAtMs = 0 } = this.#life;
    if (!faults.excuse(failure)) return sim.fail(`no fault excuses that ${problem}`, cause);
    if (failure.beganMs - Math.max(disturbedAtMs, this.#lastBadMs) < noticeMs) return;
    sim.fail(`every node has been healthy for ${noticeMs / 1000} s, but ${problem}`, cause);
  }

  /** Waits as an operator does: until every node is healthy and waits for nothing. */
  async untilGood(): Promise<void> {
    const { sim, cluster, copySeconds, ledgers } = this.#life;
    const problems = () => cluster.members.flatMap((it) => [...reasonsOf(it), ...delaysOf(it)]);
    await sim.run(1000);
    await this.#life.eventually("health stays bad", recoverMs + 3000 * copySeconds, problems);
    ledgers.noteRecovery();
    if (!this.#life.isDisturbed) await this.#checkVoters();
  }

  /** Healthy means that the next node may stop, so no voter may be gone. */
  async #checkVoters(): Promise<void> {
    const { hosts, worker } = this.#life.cluster;
    try {
      const { voters } = await worker.value.get(coordination).status();
      const gone = voters.filter((id) => !hosts.some((it) => it.name === id));
      if (gone.length > 0) this.#life.failUnlessDisturbed(`health is good without voter ${gone}`);
    } catch (error) {
      this.#life.failUnlessDisturbed("health is good, but the voters are unknown", error);
    }
  }
}
