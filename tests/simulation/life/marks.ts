/** The marks in the runtime's code, and the faults that are aimed at them. See `Host.mark`. */
import type { SimNode, Simulation } from "../../../simulation.ts";
import { isCode, isTest, readTree } from "../../lint/tree.ts";

/** The names of all marks in the source. */
export const allMarks: readonly string[] = readTree((path) => path.startsWith("./plugins/"))
  .filter((file) => isCode(file) && !isTest(file.path))
  .flatMap(({ text }) => Array.from(text.matchAll(/\.mark\?\.\("(.+?)"\)/g), (it) => it[1]));

/** A node has passed a mark. */
interface Pass {
  readonly name: string;
  readonly node: SimNode;
}

/** How long a fault waits for any mark, and for a named one. Some come only after a failover. */
const patienceMs = { any: 10_000, named: 60_000 };
const passedInAnyLife = new Set<string>();

/** Returns the marks that no life of this process has passed. */
export function unreachedMarks(): string[] {
  return allMarks.filter((it) => !passedInAnyLife.has(it));
}

/** The marks of one life. */
export class Marks {
  readonly #sim: Simulation;
  /** How many faults have struck at each mark. */
  readonly #strikes = new Map<string, number>();
  #isWatching = false;

  constructor(sim: Simulation) {
    this.#sim = sim;
    sim.onMark((name) => passedInAnyLife.add(name));
  }

  /**
   * Waits until a node passes a mark, or returns undefined after a while. Waits take turns, so that the
   * second of two faults gets the marks that the first causes.
   * @param wanted the mark. Without it any will do, but preferably one where no fault has struck yet.
   */
  async next(wanted: string | undefined): Promise<Pass | undefined> {
    const sim = this.#sim;
    while (this.#isWatching) await sim.until(() => !this.#isWatching, 2 * patienceMs.named);
    this.#isWatching = true;
    let pass: Pass | undefined;
    using _listener = sim.onMark((name, node) => {
      if (pass === undefined && this.#isChosen(name, wanted)) pass = { name, node };
    });
    const limitMs = wanted === undefined ? patienceMs.any : patienceMs.named;
    await sim.until(() => pass !== undefined, limitMs).catch(() => {});
    this.#isWatching = false;
    if (pass !== undefined) this.#strikes.set(pass.name, (this.#strikes.get(pass.name) ?? 0) + 1);
    return pass;
  }

  #isChosen(name: string, wanted: string | undefined): boolean {
    if (wanted !== undefined) return name === wanted;
    const strikes = this.#strikes.get(name) ?? 0;
    return this.#sim.random.chance(1 / (1 + strikes) ** 3);
  }
}
