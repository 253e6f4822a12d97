import assert from "node:assert/strict";
import { seeded } from "../../tests/doubles/protocols/common.ts";
import { type PathMonitor, PathSelector, type PathSettings, type PathStrategy } from "./mod.ts";

/** A path that delivers in order. A lost packet delays it, as with TCP. */
interface Model {
  readonly monitor: PathMonitor;
  readonly echoes: { id: number; atMs: number }[];
  roundTripMs: number;
  loss: number;
  cut: boolean;
}

class World {
  nowMs = 0;
  readonly paths: Record<string, Model> = {};
  readonly links: { path: string; ordered: boolean; detached: boolean }[];
  readonly moves: { atMs: number; to: string; cause: string }[] = [];
  readonly #selector: PathSelector;
  readonly #random: () => number;

  constructor(seed: number, keys: string[], links = 1, strategy: PathStrategy = "latency") {
    const settings: PathSettings = {
      strategy,
      checkInterval: 100,
      failureThreshold: 3,
      recoveryTime: 5000,
      latencyInterval: 5000,
      bandwidthInterval: 10_000,
      lossInterval: 15_000,
      optimizeInterval: 60_000,
      minImprovement: 0.2,
    };
    this.#random = seeded(seed);
    this.#selector = new PathSelector(settings, 0);
    for (const key of keys) {
      const monitor = this.#selector.add(key, key === "relay", 0);
      monitor.connected();
      this.paths[key] = { monitor, echoes: [], roundTripMs: 1, loss: 0, cut: false };
    }
    this.#selector.prefer(keys[0]!);
    this.links = Array.from(
      { length: links },
      (_, i) => ({ path: keys[0]!, ordered: i === 0, detached: false }),
    );
  }

  run(ms: number): void {
    for (const endMs = this.nowMs + ms; this.nowMs < endMs;) {
      for (const path of Object.values(this.paths)) {
        for (const { id } of path.monitor.probes(this.nowMs)) {
          const lateMs = this.#random() < path.loss ? 105 : 0;
          const atMs = this.nowMs + path.roundTripMs * (1 + this.#random()) + lateMs;
          path.echoes.push({ id, atMs: Math.max(atMs, path.echoes.at(-1)?.atMs ?? 0) });
        }
      }
      this.#pass(50);
      this.#selector.check(this.nowMs);
      for (const { link, to, cause } of this.#selector.plan(this.links, this.nowMs)) {
        assert.ok(this.paths[to]!.monitor.usable);
        link.path = to;
        this.moves.push({ atMs: this.nowMs, to, cause });
      }
      this.#pass(50);
    }
  }

  #pass(ms: number): void {
    const fromMs = this.nowMs;
    this.nowMs += ms;
    for (const { monitor, echoes, cut } of Object.values(this.paths)) {
      while (!cut && echoes.length > 0 && echoes[0]!.atMs <= this.nowMs) {
        const { id, atMs } = echoes.shift()!;
        monitor.echo(id, Math.max(fromMs, atMs));
      }
    }
  }
}

const seeds = Array.from({ length: 10 }, (_, i) => i + 1);
const tenMinutes = 600_000;

Deno.test("a cut path loses all links after three checks, and gets them back one by one", () => {
  const world = new World(1, ["one", "two"], 4);
  world.run(3000);
  world.paths.one!.cut = true;
  world.run(2000);
  assert.deepEqual(
    world.moves.splice(0),
    Array(4).fill({ atMs: 3250, to: "two", cause: "failover" }),
  );
  world.paths.one!.cut = false;
  world.run(6000);
  assert.deepEqual(
    world.moves.map(({ atMs, cause }) => `${cause} ${atMs}`),
    [6250, 7550, 8750, 10_050].map((atMs) => `recovery ${atMs}`),
  );
});

Deno.test("a path that keeps failing is trusted later each time", () => {
  const world = new World(1, ["one", "two"]);
  for (let round = 0; round < 20; round++) {
    world.run(7000);
    world.paths.one!.cut = true;
    world.run(1000);
    world.paths.one!.cut = false;
  }
  assert.deepEqual(world.moves.map(({ cause }) => cause), ["failover", "recovery", "failover"]);
});

Deno.test("silence on all paths fails none of them", () => {
  const world = new World(1, ["one", "two"]);
  world.run(3000);
  for (const cut of [true, false]) {
    for (const path of Object.values(world.paths)) path.cut = cut;
    world.run(10_000);
  }
  assert.deepEqual(world.moves, []);
});

Deno.test("similar paths cause no move", () => {
  for (const seed of seeds) {
    const world = new World(seed, ["one", "two", "relay"]);
    Object.assign(world.paths.one!, { roundTripMs: 2, loss: 0.002 });
    world.run(tenMinutes);
    assert.deepEqual(world.moves, [], `seed ${seed}`);
  }
});

Deno.test("a lossy direct path is left once for a relay, and used again when it is clean", () => {
  for (const seed of seeds) {
    const world = new World(seed, ["direct", "relay"]);
    world.paths.direct!.loss = 0.1;
    world.paths.relay!.roundTripMs = 2;
    world.run(tenMinutes);
    assert.deepEqual(world.moves.map(({ to }) => to), ["relay"], `seed ${seed}`);
    world.paths.direct!.loss = 0;
    world.run(tenMinutes);
    assert.deepEqual(world.moves.map(({ to }) => to), ["relay", "direct"], `seed ${seed}`);
  }
});

Deno.test("a lossy path that fails does not get its links back", () => {
  for (const seed of seeds) {
    const world = new World(seed, ["direct", "relay"]);
    world.paths.direct!.loss = 0.12;
    world.run(14_000);
    for (const cut of [true, false]) {
      world.paths.direct!.cut = cut;
      world.run(cut ? 500 : tenMinutes);
    }
    assert.deepEqual(world.moves.map(({ to }) => to), ["relay"], `seed ${seed}`);
  }
});

Deno.test("after any faults, every strategy settles with its links where they belong", () => {
  const expected = { latency: "aaaa", round_robin: "aabc", load: "aabc", operation: "abbb" };
  for (const [strategy, places] of Object.entries(expected)) {
    for (const seed of seeds) {
      const world = new World(seed, ["a", "b", "c"], 4, strategy as PathStrategy);
      const random = seeded(seed);
      for (let round = 0; round < 10; round++) {
        world.run(1000 + 2000 * random());
        for (const path of Object.values(world.paths)) path.cut = round < 9 && random() < 0.3;
      }
      world.run(tenMinutes);
      const used = new Set(world.links.map(({ path }) => path));
      assert.equal(used.size, new Set(places).size, `${strategy}, seed ${seed}`);
      assert.ok(world.moves.every(({ atMs }) => atMs < 200_000), `${strategy}, seed ${seed}`);
    }
  }
});
