/**
 * What every balancer must do, as one suite. A balancer's own test names its plugin and, if need
 * be, its configuration:
 *
 *     balancerConformance({ plugin: adaptive });
 */
import assert from "node:assert/strict";
import type { Balancer, Candidate, Selection } from "../../core/contracts/services.ts";
import type { Plugin } from "../../core/kernel/plugin.ts";
import { seeded } from "../../protocols/testing.ts";
import { type StartedPlugin, startPlugin } from "../harness/start_plugin.ts";

/** A balancer under test. */
export interface BalancerCase {
  readonly plugin: Plugin<Balancer>;
  /** As a user writes it. Default `{}`. */
  readonly config?: unknown;
  /** What its needs resolve to. Default: it has none. */
  readonly needs?: Readonly<Record<string, unknown>>;
}

/** A candidate that a test changes. */
export type Changing = { -readonly [K in keyof Candidate]: Candidate[K] };

/** Idle nodes that are all alike, ordered by id. */
export function candidates(count: number, given: Partial<Candidate> = {}): Changing[] {
  return Array.from({ length: count }, (_, at) => ({
    id: `n${1000 + at}`,
    health: "healthy",
    roundTripMs: 1,
    inFlight: 0,
    latencyMs: 1,
    load: 0,
    distance: 1,
    bandwidth: 0,
    weight: 1,
    ...given,
  }));
}

/** Starts a balancer whose draws a seed repeats. */
export function startBalancer(
  { plugin, config, needs }: BalancerCase,
): Promise<StartedPlugin<Balancer>> {
  return startPlugin(plugin, { config, needs, host: { random: seeded(1) } });
}

const selections: readonly Selection[] = [
  { subject: "work" },
  { subject: "work", method: "go", affinity: "cart 7", priority: "high", fencingEpoch: 3 },
];

/** Declares the suite's tests. */
export function balancerConformance(subject: BalancerCase): void {
  const { name } = subject.plugin;
  const test = (behaviour: string, body: (balancer: Balancer) => void) =>
    Deno.test(`${name} ${behaviour}`, async () => {
      await using started = await startBalancer(subject);
      body(started.value);
    });

  test("chooses one of the candidates, however they come and go", (balancer) => {
    assert.equal(balancer.id, name);
    const random = seeded(2);
    const all = candidates(60);
    for (let round = 0; round < 300; round++) {
      const there = all.filter(() => random() < round / 300);
      if (there.length === 0) continue;
      for (const it of there) {
        it.inFlight = Math.floor(random() * 1000);
        it.latencyMs = random() < 0.2 ? 0 : random() * 1e4;
        it.load = random();
        it.weight = Math.max(1e-3, random());
      }
      for (const selection of selections) {
        const index = balancer.select(there, selection);
        assert.ok(there[index] !== undefined, `${index} of ${there.length}`);
      }
    }
  });

  test("leaves no idle node without work", (balancer) => {
    for (const count of [1, 2, 40]) {
      const all = candidates(count);
      const chosen = new Set<number>();
      for (let call = 0; call < count * 30; call++) {
        chosen.add(balancer.select(all, { subject: "work", affinity: `cart ${call}` }));
      }
      assert.equal(chosen.size, count);
    }
  });

  test("changes nothing that it is shown, and can say what it compares", (balancer) => {
    const frozen = Object.freeze(candidates(3).map((it) => Object.freeze(it)));
    const selection = Object.freeze({ subject: "work", affinity: "a" });
    balancer.select(frozen, selection);
    const cost = balancer.cost?.(frozen[0], selection) ?? 0;
    assert.ok(cost >= 0 && Number.isFinite(cost), `${cost}`);
    assert.ok(["all", "linked", undefined].includes(balancer.among?.(selection)));
  });
}
