// Counts up the records of a table, while several nodes read them in every way that a copy answers.
import assert from "node:assert/strict";
import { z } from "zod";
import type { Simulation } from "../../../simulation.ts";

export const tallyParts = {
  shards: 3,
  state: z.object({ group: z.string(), count: z.int() }),
  indexes: { byGroup: { on: ["group"] } },
};
const keys = [..."stuvw"];
const patient = { timeout: "60s" };
const pauseMs = 60;

const countsIn = (items) => keys.map((key) => items.find((it) => it.key === key)?.state.count);
/** Each returns the counts in the order of `keys`. */
const ways = {
  get: (table) => Promise.all(keys.map(async (it) => (await table.get(it, patient))?.count)),
  getMany: async (table) => (await table.getMany(keys, patient)).map((it) => it?.count),
  page: async (table) =>
    countsIn((await table.index("byGroup", { group: "all" }).page(patient)).items),
  list: async (table) => countsIn(await Array.fromAsync(table.list())),
};

/** Fails the run if a request fails, or a read shows less than an earlier answer did. */
export class ReadLoad {
  readonly #sim: Simulation;
  /** The highest count of each key that a write or a read has shown. */
  readonly #least = keys.map(() => 0);
  readonly #loops: Promise<void>[] = [];
  #writing: Promise<unknown> | undefined;
  #isWriting = true;
  #isRunning = true;

  private constructor(sim: Simulation) {
    this.#sim = sim;
  }

  /** @param cutOff tables whose reads may fail, but must not be stale. */
  static async start(sim: Simulation, tables, cutOff = []): Promise<ReadLoad> {
    const load = new ReadLoad(sim);
    for (const key of keys) await tables[0].put(key, { group: "all", count: 0 }, patient);
    load.#repeat(() => load.#write(sim.random.pick(tables)));
    for (const table of tables) load.#repeat(() => load.#read(table));
    for (const table of cutOff) {
      // A read that waits for the others must not hold up the next, which might be answered.
      load.#repeat(() => void load.#read(table).catch(() => {}));
    }
    await sim.run(500);
    return load;
  }

  /** Runs something that may undo the writes made meanwhile. */
  async withoutWrites(run: () => Promise<unknown>): Promise<void> {
    this.#isWriting = false;
    await this.#writing;
    await run();
    this.#isWriting = true;
  }

  /** Ends the load, once each key has had another write. */
  async finish(): Promise<void> {
    const before = [...this.#least];
    await this.#sim.until(() => this.#least.every((it, at) => it > before[at]));
    this.#isRunning = false;
    await Promise.all(this.#loops);
  }

  #repeat(request: () => Promise<void> | void): void {
    const loop = async () => {
      while (this.#isRunning) {
        await request();
        await this.#sim.run(pauseMs);
      }
    };
    this.#loops.push(loop().catch((error) => this.#sim.fail(`a request failed: ${error}`)));
  }

  async #write(table): Promise<void> {
    if (!this.#isWriting) return;
    const at = this.#sim.random.below(keys.length);
    const count = this.#least[at] + 1;
    await (this.#writing = table.put(keys[at], { group: "all", count }, patient));
    this.#least[at] = count;
    assert.equal((await table.get(keys[at], patient)).count, count);
  }

  async #read(table): Promise<void> {
    const least = [...this.#least];
    const way = this.#sim.random.pick(Object.keys(ways));
    const counts = await ways[way](table);
    if (!counts.every((it, at) => it >= least[at])) {
      this.#sim.fail(`${way} showed ${counts} after ${least}`);
    }
    counts.forEach((it, at) => this.#least[at] = Math.max(this.#least[at], it));
  }
}
