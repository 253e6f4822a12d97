import assert from "node:assert/strict";
import { Simulation } from "../../tests/doubles/protocols/raft_simulation.ts";

/** Every way to cut links between members in one direction or both, those that differ only in who is who left out. */
function* partitions(size: number): Generator<readonly string[]> {
  const ids = Array.from({ length: size }, (_, at) => at + 1);
  const links = ids.flatMap((from) => ids.filter((to) => to !== from).map((to) => `${from}>${to}`));
  // For each renaming of the members, the position that each link moves to.
  const renamings = permutations(ids).map((order) =>
    links.map((link) => links.indexOf(link.replace(/\d/g, (id) => `${order[Number(id) - 1]}`)))
  );
  for (let set = 0; set < 2 ** links.length; set++) {
    const isFirst = renamings.every((moved) =>
      moved.reduce((same, to, at) => set & 1 << at ? same | 1 << to : same, 0) >= set
    );
    if (isFirst) yield links.filter((_, at) => set & 1 << at);
  }
}

function permutations(ids: readonly number[]): readonly (readonly number[])[] {
  if (ids.length === 0) return [[]];
  return ids.flatMap((id) => permutations(ids.filter((it) => it !== id)).map((it) => [id, ...it]));
}

/** True if a majority can all talk to each other, both ways. */
function hasQuorum(size: number, cut: readonly string[]): boolean {
  const all = Array.from(
    { length: 2 ** size },
    (_, set) => Array.from({ length: size }, (_, at) => at + 1).filter((id) => set & 1 << id - 1),
  );
  return all.some((ids) =>
    ids.length > size / 2 && ids.every((a) => ids.every((b) => !cut.includes(`${a}>${b}`)))
  );
}

for (const size of [3, 4]) {
  Deno.test(`in every partition of ${size} members those of a majority that hear each other agree, and after it all do`, () => {
    for (const cut of partitions(size)) {
      const group = new Simulation(cut.length, size);
      const commits = (ms: number) => {
        const before = group.committed;
        group.run(group.nowMs + ms);
        return group.committed > before;
      };
      group.heal();
      assert(commits(600), "nobody was elected");
      group.heal(cut);
      group.run(group.nowMs + 1500);
      if (hasQuorum(size, cut)) assert(commits(300), `nobody leads without ${cut}`);
      group.heal();
      group.run(group.nowMs + 600);
      assert(commits(300), `nobody leads after ${cut}`);
    }
  });
}
