import assert from "node:assert/strict";
import { type Fault, Simulation } from "../../tests/doubles/protocols/raft_simulation.ts";

/** The first seeds: `usual` of them, or `thorough` if `deno test` is given `-- --thorough`. */
function seeds(usual: number, thorough: number): number[] {
  const length = Deno.args.includes("--thorough") ? thorough : usual;
  return Array.from({ length }, (_, at) => at + 1);
}

/** Trouble for a while, then none: the group takes commands again, and every member gets them. */
function simulate(seed: number, hasBadDisk = false): void {
  const group = new Simulation(seed, 3 + seed % (hasBadDisk ? 3 : 5), undefined, hasBadDisk);
  group.run(6000);
  group.heal();
  group.run(8000);
  const { machine } = group.leader!;
  const position = machine!.propose(new Uint8Array([1]));
  assert(typeof position === "object", `refused: ${position}`);
  group.run(12_000);
  for (const { id } of machine!.membership.members) {
    assert(group.running.get(id)!.state.index >= position.index, `${id} stays behind`);
  }
}

Deno.test("no trouble breaks a property, and a group gets over it", () => {
  for (const seed of seeds(15, 40)) {
    try {
      simulate(seed);
    } catch (error) {
      throw new Error(`seed ${seed}`, { cause: error });
    }
  }
});

Deno.test("one disk that loses entries and votes breaks no property, and its member catches up", () => {
  for (const seed of seeds(18, 60)) {
    try {
      simulate(seed, true);
    } catch (error) {
      throw new Error(`seed ${seed}`, { cause: error });
    }
  }
});

for (const [first, property] of [[21, /election safety/], [1, /completeness/]] as const) {
  Deno.test(`the simulation catches "truncate and carry on" by ${property.source}`, () => {
    for (let seed: number = first; seed < 5000; seed++) {
      try {
        new Simulation(seed, 3, "truncate and carry on", true).run(5000);
      } catch (error) {
        if (property.test(String(error))) return;
      }
    }
    assert.fail("no seed shows it");
  });
}

// Each is looked for from a seed that finds it, so that this takes a moment; when the machine changes it
// may take some more.
const plants: readonly (readonly [Fault, number, RegExp])[] = [
  ["unsynced vote", 92, /safety|completeness|matching/],
  ["learner counted", 56, /completeness|safety/],
  ["old term committed", 695, /completeness|safety/],
  ["read without quorum", 1, /linearizable reads/],
];
for (const [fault, first, property] of plants) {
  Deno.test(`the simulation catches a planted fault: ${fault}`, () => {
    let seed = first;
    assert.throws(() => {
      for (; seed < first + 2000; seed++) new Simulation(seed, 3 + seed % 5, fault).run(5000);
    }, property);
    if (seed !== first) console.log(`Start "${fault}" from seed ${seed} to save time.`);
  });
}
