/** The conformance suite of balancers. */
import assert from "node:assert/strict";
import {
  type Balancer,
  balancer,
  type Candidate,
  type Plugin,
  type Selection,
} from "../../core/mod.ts";
import { Random } from "../../simulator/random.ts";
import { type ConformanceOptions, declareRules, type Rules } from "./suite.ts";

/** A candidate that a test may change. */
export type MutableCandidate = { -readonly [K in keyof Candidate]: Candidate[K] };

/** Returns equal, idle candidates, ordered by id. */
export function candidates(count: number, given: Partial<Candidate> = {}): MutableCandidate[] {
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

const selections: readonly Selection[] = [
  { subject: "work" },
  { subject: "work", method: "go", affinity: "cart 7", priority: "high", fencingEpoch: 3 },
];

const rules: Rules<Balancer> = {
  async "has its instance id"(sandbox) {
    assert.equal((await sandbox.start("a")).value.id, sandbox.plugin.name);
  },

  async "returns the index of a candidate, as nodes come and go"(sandbox) {
    const { value } = await sandbox.start("a");
    const random = new Random(2);
    const all = candidates(60);
    for (let round = 0; round < 300; round++) {
      const present = all.filter(() => random.chance(round / 300));
      if (present.length === 0) continue;
      for (const it of present) {
        const isMeasured = round % 10 !== 0 && random.chance(0.8);
        it.inFlight = random.below(1000);
        it.latencyMs = isMeasured ? random.float() * 1e4 : 0;
        it.roundTripMs = isMeasured ? 1 : undefined;
        it.load = random.float();
        it.weight = Math.max(1e-3, random.float());
      }
      for (const selection of selections) {
        const index = value.select(present, selection);
        const isValid = Number.isInteger(index) && index in present;
        assert.ok(isValid, `select returned ${index} for ${present.length} candidates`);
      }
    }
  },

  async "spreads the calls of each service over all equal, idle nodes"(sandbox) {
    const { value } = await sandbox.start("a");
    for (const count of [1, 2, 40]) {
      const all = candidates(count);
      const chosen = new Set<number>();
      for (let call = 0; call < count * 30; call++) {
        chosen.add(value.select(all, { subject: "work", affinity: `cart ${call}` }));
        value.select(all, { subject: "other", affinity: `cart ${call}` });
      }
      assert.equal(chosen.size, count, `it chose ${chosen.size} of ${count} nodes`);
    }
  },

  async "does not change its arguments"(sandbox) {
    const { value } = await sandbox.start("a");
    const frozen = Object.freeze(candidates(3).map((it) => Object.freeze(it)));
    for (const selection of selections) value.select(frozen, Object.freeze({ ...selection }));
  },

  async "reports a finite cost and a known candidate set, if any"(sandbox) {
    const { value } = await sandbox.start("a");
    const unmeasured = candidates(1, { latencyMs: 0, roundTripMs: undefined });
    for (const selection of selections) {
      for (const candidate of [...candidates(1), ...unmeasured]) {
        const cost = value.cost?.(candidate, selection) ?? 0;
        assert.ok(cost >= 0 && Number.isFinite(cost), `cost returned ${cost}`);
      }
      const among = value.among?.(selection) ?? "linked";
      assert.ok(["all", "linked"].includes(among), `among returned ${among}`);
    }
  },
};

/** Declares a test for each rule of the `Balancer` contract. */
export function balancerConformance(
  plugin: Plugin<Balancer>,
  options: ConformanceOptions = {},
): void {
  declareRules([balancer], plugin, options, rules);
}
