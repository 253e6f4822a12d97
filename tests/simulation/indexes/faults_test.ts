// Compares every index with a full scan under crashes, moves, deploys and restores, and shows that
// the comparison catches planted faults.
import assert from "node:assert/strict";
import { ShardIndexes } from "../../../plugins/data/sessions/indexes/shard_indexes.ts";
import { Watchers } from "../../../plugins/data/sessions/indexes/watchers.ts";
import { UniqueTerms } from "../../../plugins/data/sessions/indexes/unique_terms.ts";
import { simulate, type Simulation } from "../../../simulation.ts";
import { sampled } from "../../harness/seeds.ts";
import { extendedScenario } from "../harness.ts";
import { assertHeals } from "../liveness.ts";
import { byEmail, byOwner, byTag, item, Items, keysOf, once, patient } from "./fixture.ts";

const keys = keysOf(24);
const owners = ["ada", "bob", "eve"];
const tags = ["red", "big", "old"];
const emails = Array.from({ length: 10 }, (_, at) => `e${at}`);
const mayRead = { policy: { allow: [{ nodes: ["r"], read: ["sessions"] }] } };
const full = item({ byOwner, byTag, byEmail });
const versions = [full, item({ byEmail }), item()];

class Run {
  #isLoaded = false;
  /** The page that a watcher of Ada's items has last seen. */
  #watched;
  #file;

  constructor(readonly sim: Simulation, readonly items: Items, readonly caller) {}

  static async start(sim: Simulation): Promise<Run> {
    const items = await Items.start(sim, "abc", item({ byEmail }), mayRead);
    const caller = await items.add("r", "rhizomorph");
    await items.deploy(full, items.hosts.slice(2));
    items.definition = full;
    const run = new Run(sim, items, caller.value);
    run.#file = await items.backUp();
    void (async () => {
      for await (const page of run.#index("byOwner", { owner: "ada" }).watch({ limit: 3 })) {
        run.#watched = page;
      }
    })().catch((error) => error.code === "closed" || sim.fail(`the watcher ended: ${error}`));
    return run;
  }

  /** Changes sessions during a fault, and compares the indexes afterwards. */
  async round(fault: () => Promise<unknown>): Promise<void> {
    this.#isLoaded = true;
    const loads = [0, 1, 2, 3].map(() => this.#write()).concat(
      this.#readOwnWrites(),
      this.#lookForDuplicates(),
    );
    await this.sim.run(500);
    await fault();
    await this.sim.run(500);
    this.#isLoaded = false;
    await Promise.all(loads);
    await assertHeals(this.sim, this.items.hosts);
    await this.#compare();
  }

  readonly faults = {
    crash: async () => {
      const host = this.#pick(this.items.hosts);
      host.crash({ connections: this.#pick(["reset", "silent"]) });
      await this.sim.run(this.#pick([100, 8000]));
      await host.start();
    },
    partition: async () => {
      const { name } = this.#pick(this.items.hosts);
      using _cut = this.sim.partition([name], [..."abcr"].filter((it) => it !== name));
      await this.sim.run(8000);
    },
    deploy: () => this.items.deploy(this.#pick(versions), [this.#pick(this.items.hosts)]),
    backup: async () => this.#file = await this.items.backUp(),
    restore: async () => {
      this.restores++;
      await this.items.restore(this.#file);
      this.restores++;
    },
    rebuild: () => this.items.admin("POST", `/${this.#pick(["byOwner", "byEmail"])}/rebuild`),
  };
  /** Odd during a restore. */
  restores = 0;

  #pick(values) {
    return this.sim.random.pick(values);
  }

  #index(name: string, conditions) {
    return this.caller.sessions(full).index(name, conditions);
  }

  #fields() {
    return this.#pick([
      { owner: this.#pick(owners), rank: this.#pick([-1, 0, 1, 2, 3]) },
      { tags: tags.filter(() => this.#pick([true, false])) },
      { email: this.#pick([...emails, null, null]) },
      { email: this.#pick(emails), owner: this.#pick(owners) },
    ]);
  }

  async #write(): Promise<void> {
    const session = () => this.caller.session(full, this.#pick(keys));
    const changes = [
      () => session().set(this.#fields()),
      () => session().slowSet(this.#fields()),
      () => session().remove(),
      () =>
        this.caller.transaction(async (tx) => {
          await tx.session(full, this.#pick(keys)).set({ email: null });
          for (const _ of [1, 2]) await tx.session(full, this.#pick(keys)).set(this.#fields());
        }, { timeout: "3s" }),
    ];
    while (this.#isLoaded) {
      await this.#pick(changes)().catch((error) =>
        assert.notEqual(error.code, "internal", error.message)
      );
      await this.sim.run(this.#pick([0, 5, 100]));
    }
  }

  async #readOwnWrites(): Promise<void> {
    for (let rank = 0; this.#isLoaded; rank++) {
      const { restores } = this;
      const key = `own${rank % 4}`;
      const owner = `${this.sim.now}`;
      await this.caller.session(full, key).set({ owner, rank }, patient);
      const found = await this.#index("byOwner", { owner }).first(patient);
      if (restores === this.restores && restores % 2 === 0) {
        assert.equal(found?.key, key, "a query missed a change");
      }
      await this.sim.run(100);
    }
  }

  /** A transaction over all keys is a snapshot, which no query is. */
  async #lookForDuplicates(): Promise<void> {
    while (this.#isLoaded) {
      const states = await this.caller.transaction(async (tx) => {
        const states = [];
        for (const key of keys) states.push(await tx.session(full, key).get());
        return states;
      }, { timeout: "3s" }).catch(() => []);
      assertUnique(states);
      await this.sim.run(300);
    }
  }

  async #compare(): Promise<void> {
    const all = await Array.fromAsync(this.caller.sessions(full).list(patient));
    assertUnique(all.map((it) => it.state));
    const rankOf = ({ state }) => state.rank ?? Number.MAX_SAFE_INTEGER;
    const ofOwner = (owner) =>
      all.filter(({ state }) => state.owner === owner)
        .sort((a, b) => rankOf(a) - rankOf(b));
    const cases = [
      ...owners.map((owner) => ["byOwner", { owner }, ofOwner(owner)]),
      ...tags.map((
        tag,
      ) => ["byTag", { tags: tag }, all.filter((it) => it.state.tags?.includes(tag))]),
      ...emails.map((
        email,
      ) => ["byEmail", { email }, all.filter((it) => it.state.email === email)]),
    ];
    for (const [name, conditions, expected] of cases) {
      const found = await this.items.keys(name, conditions, { limit: 3 });
      assert.deepEqual(found, expected.map((it) => it.key), `${name} differs from a scan`);
    }
    const states = (entries) => entries.map(({ key, state }) => [key, state]);
    assert.deepEqual(
      states(this.#watched),
      states(ofOwner("ada").slice(0, 3)),
      "a watcher is behind",
    );
    for (const name of ["byOwner", "byTag", "byEmail"]) {
      assert.deepEqual(await this.items.check(name), [], `the check of ${name} has found faults`);
    }
  }
}

function assertUnique(states): void {
  const values = states.flatMap((it) => it.email ?? []);
  assert.equal(new Set(values).size, values.length, "a unique value is there twice");
}

extendedScenario("every index agrees with a scan after crashes, deploys and restores", {
  ...once,
  seeds: 4,
}, async (sim) => {
  const run = await Run.start(sim);
  const faults = Object.values(run.faults);
  for (let round = 0; round < 6; round++) {
    await run.round(sim.random.pick(faults));
  }
});

const planted = {
  "entries that are not removed": [
    ShardIndexes,
    "addWrites",
    /differs from a scan|without a session|is unique/,
    (original) =>
      function (index, key, before, after, rows) {
        return original.call(
          this,
          index,
          key,
          index.spec.unique ? before : { ...before, terms: [] },
          after,
          rows,
        );
      },
  ],
  "a shard that denies having a value": [
    UniqueTerms,
    "answer",
    /is there twice/,
    () => () => "free",
  ],
  "entries that outlive a restore": [
    ShardIndexes,
    "makeVoid",
    /differs from a scan|is there twice/,
    () => () => {},
  ],
  "a watcher that is not told": [Watchers, "notify", /a watcher is behind/, () => () => {}],
};

for (const [name, [{ prototype }, method, expected, replace]] of sampled(Object.entries(planted))) {
  Deno.test(`the comparison catches ${name}`, async () => {
    const original = prototype[method];
    prototype[method] = replace(original);
    try {
      const running = simulate(
        { seed: 1, runs: 1, maxVirtualMs: once.maxVirtualMs },
        async (sim) => {
          const run = await Run.start(sim);
          for (const fault of ["backup", "backup", "restore"]) await run.round(run.faults[fault]);
        },
      );
      await assert.rejects(running, expected);
    } finally {
      prototype[method] = original;
    }
  });
}
