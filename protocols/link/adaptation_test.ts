import assert from "node:assert/strict";
import fc from "fast-check";
import { noFields } from "../frame/prefix.ts";
import { messageTypes } from "../frame/types.ts";
import {
  type AdaptationStrategy,
  type AdaptedProfile,
  defaultProfile,
  type Profile,
  type ProfileOverride,
} from "../negotiation/mod.ts";
import { adaptationPlan, AdaptationPolicy, type Sample, type Setting } from "./adaptation.ts";
import { Renegotiation } from "./renegotiation.ts";
import { capabilities, control, node, Pair } from "../../tests/doubles/protocols/link.ts";
import type { LinkOptions } from "./types.ts";

const adaptive = defaultProfile("sclerotia", "rhizomorph");
const planOf = (change: Partial<Profile> = {}, algorithms = ["zstd"]) =>
  adaptationPlan({ ...adaptive, ...change }, algorithms)!;

const calm: Sample = {
  durationMs: 250,
  plainBytes: 300_000,
  queueDelayMs: 0,
  backlogged: false,
  cpuShare: 0,
};
const congested: Sample = { ...calm, queueDelayMs: 300 };
const busy: Sample = { ...calm, plainBytes: 100e6, queueDelayMs: 60, cpuShare: 0.7 };

/** A policy whose proposals take effect at once. */
function follower(plan = planOf()) {
  const policy = new AdaptationPolicy(plan);
  let setting: Setting = { mode: plan.base, step: plan.ceiling[plan.base] };
  const state = {
    changes: 0,
    run(ms: number, sample: Sample | ((setting: Setting) => Sample)): string {
      for (; ms > 0; ms -= 250) {
        const next = policy.observe(
          setting,
          typeof sample === "function" ? sample(setting) : sample,
        );
        if (next === undefined) continue;
        assert(next.step >= 0 && next.step <= plan.ceiling[next.mode], "the peer would refuse it");
        policy.changed(setting, next);
        setting = next;
        state.changes++;
      }
      const { algorithm, level } = plan.steps[setting.step]!;
      return `${setting.mode} ${algorithm} ${level}`;
    },
  };
  return state;
}

Deno.test("sustained pressure falls back, sustained calm returns, and bursts do neither", () => {
  const link = follower();
  for (let i = 0; i < 20; i++) {
    link.run(750, congested);
    link.run(250, calm);
  }
  assert.equal(link.changes, 0);
  assert.equal(link.run(1000, congested), "minimal zstd high");
  assert.equal(link.run(2750, calm), "minimal zstd high");
  assert.equal(link.run(250, calm), "standard zstd low");
  assert.equal(link.run(9000, { ...congested, plainBytes: 100 }), "standard zstd low", "idle");
});

Deno.test("a link that is limited by CPU stops compressing, and resumes when it can afford to", () => {
  const link = follower();
  link.run(1000, congested);
  assert.equal(link.run(1000, busy), "standard none none");
  assert.equal(link.run(60_000, { ...busy, cpuShare: 0 }), "standard none none");
  assert.equal(link.run(3000, calm), "standard zstd low");
});

Deno.test("a link that got slower without compression resumes it, and tries less and less often", () => {
  const link = follower();
  const slower = { ...congested, plainBytes: 40e6 };
  assert.equal(link.run(500, busy), "standard none none");
  assert.equal(link.run(1000, slower), "minimal zstd low");
  let uncompressed = 0;
  link.run(600_000, ({ step }) => step > 0 ? busy : (uncompressed++, slower));
  assert(uncompressed * 250 < 60_000, `${uncompressed} windows without compression`);
});

Deno.test("the densest step may use more CPU time only while it speeds up the link", () => {
  const low = { ...congested, plainBytes: 6e6, cpuShare: 0.12 };
  const withHigh = (plainBytes: number) => {
    const link = follower();
    const state = link.run(
      60_000,
      ({ step }) => step < 3 ? low : { ...low, plainBytes, cpuShare: 0.6 },
    );
    return [state, link.changes];
  };
  assert.deepEqual(withHigh(7e6), ["minimal zstd high", 1]);
  assert.deepEqual(withHigh(5e6), ["minimal zstd low", 2]);
});

Deno.test("strategy, base, fallback and algorithms each change the outcome", () => {
  const by = (strategy: AdaptationStrategy, change = {}, algorithms?: string[]) =>
    follower(planOf({ adaptation: { ...adaptive.adaptation!, strategy, ...change } }, algorithms));
  const delayed = (queueDelayMs: number) => ({ ...calm, queueDelayMs });
  const backlog = { ...calm, backlogged: true };
  assert.equal(by("latency-based").run(2000, delayed(12)), "minimal zstd medium");
  assert.equal(by("latency-based").run(2000, backlog), "standard zstd low");
  assert.equal(by("bandwidth-based").run(2000, delayed(12)), "standard zstd low");
  assert.equal(by("bandwidth-based").run(2000, delayed(20)), "minimal zstd high");
  assert.equal(by("capability-based").run(2000, delayed(20)), "standard zstd low");
  assert.equal(by("capability-based").run(2000, backlog), "minimal zstd high");
  const strategy = "capability-based";
  assert.equal(by(strategy, { base: "minimal" }).run(9000, calm), "minimal zstd high");
  assert.equal(by(strategy, { fallback: "standard" }).run(9000, backlog), "standard zstd low");
  assert.equal(by(strategy, {}, ["lz4", "zstd"]).run(9000, calm), "standard lz4 low");
  assert.equal(by(strategy, {}, ["lz4", "zstd"]).run(9000, backlog), "minimal zstd high");
  assert.equal(by(strategy, {}, []).run(9000, backlog), "minimal none none");
});

Deno.test("capability-based keeps compression within the CPUs of the smaller end", () => {
  const [large, small] = [{ resources: { cpus: 8 } }, { resources: { cpus: 0.25 } }];
  const load = ({ step }: Setting) => ({ ...congested, cpuShare: [0, 0.08, 0.12, 0.32][step]! });
  const between = (ends: object[], profile = adaptive) => {
    const plan = adaptationPlan(profile, ["zstd"], ends)!;
    assert.deepEqual(plan.ceiling, planOf().ceiling, "release 3 may propose up to this ceiling");
    return follower(plan).run(9000, load);
  };
  assert.equal(between([large, large]), "minimal zstd high");
  assert.equal(between([large, small]), "minimal zstd low");
  assert.equal(between([small, large]), "minimal zstd low");
  assert.equal(between([large, { resources: { cpus: 0.01 } }]), "standard none none");
  assert.equal(between([large, { ...large, capacity: { cpus: 0.25 } }]), "minimal zstd low");
  assert.equal(between([{}, { resources: { cpus: 0 } }]), "minimal zstd high");
  assert.equal(between([small, small], { ...adaptive, adaptation }), "minimal zstd high");
});

Deno.test("a load that the fallback itself relieves causes ever fewer changes", () => {
  const link = follower();
  link.run(600_000, ({ mode }) => mode === "minimal" ? calm : congested);
  assert(link.changes <= 22, `${link.changes} changes in ten minutes`);
});

Deno.test("no sequence of samples proposes what the profile forbids", () => {
  const mode = fc.constantFrom("standard", "minimal");
  const strategy = fc.constantFrom("capability-based", "latency-based", "bandwidth-based");
  fc.assert(
    fc.property(
      fc.record({ base: mode, fallback: mode, strategy }),
      fc.constantFrom("low", "medium", "high"),
      fc.shuffledSubarray(["zstd", "lz4", "snappy"]),
      fc.array(fc.tuple(fc.nat(4000), fc.constantFrom(calm, congested, busy))),
      (adaptation, compression, algorithms, phases) => {
        const link = follower(planOf({ adaptation, compression }, algorithms));
        for (const [ms, sample] of phases) {
          const state = link.run(ms, sample);
          assert(state.startsWith(adaptation.base) || state.startsWith(adaptation.fallback));
        }
      },
    ),
    { seed: 1, numRuns: 500 },
  );
});

Deno.test("however proposals cross, both ends pass through the same epochs", () => {
  const action = fc.record({ end: fc.nat(1), propose: fc.boolean(), step: fc.nat(3) });
  fc.assert(
    fc.property(fc.array(action, { maxLength: 40 }), (actions) => {
      const inbox: [number, Uint8Array][][] = [[], []];
      const history: AdaptedProfile[][] = [[], []];
      const ends = [0, 1].map((end) =>
        new Renegotiation({
          plan: planOf(),
          leads: end === 0,
          bothPropose: true,
          load: () => ({ plainBytes: 0, cpuMs: 0, queuedBytes: 0 }),
          send: (name, payload) => inbox[1 - end]!.push([messageTypes[name], payload.slice()]),
          apply: (_algorithm, adapted) => history[end]!.push(adapted),
        }, 0)
      );
      const deliver = (end: number) => {
        const frame = inbox[end]!.shift();
        if (frame !== undefined) ends[end]!.handle(...frame, 0);
      };
      for (const { end, propose, step } of actions) {
        if (propose) ends[end]!.propose({ mode: "minimal", step });
        else deliver(end);
      }
      while (inbox.flat().length > 0) [0, 1].forEach(deliver);
      assert.deepEqual(history[0], history[1]);
      assert.deepEqual(history[0]!.map((it) => it.epoch), [...history[0]!.keys()]);
      assert.equal(history[0]!.length > 1, actions.some((it) => it.propose));
    }),
    { seed: 1, numRuns: 500 },
  );
});

function pairWith(override: ProfileOverride, acceptor: Partial<LinkOptions> = {}): Pair {
  const both = {
    renegotiates: true,
    capabilities: { ...capabilities, reliabilities: ["best-effort", "high"] },
    profiles: { "sclerotia-sclerotia": override },
  };
  return Pair.up(both, { ...both, ...acceptor });
}

const adaptation = { ...adaptive.adaptation!, strategy: "bandwidth-based" } as const;
const proposal = (epoch: number, mode = 1, step = 0) =>
  control("link.propose", Uint8Array.of(0, 0, 0, epoch, mode, step));

Deno.test("a backlog at the end that may not propose makes the leader fall back and return", () => {
  const pair = pairWith({ adaptation });
  const { inForce } = pair.dialer.profile!;
  for (let i = 0; i < 8; i++) {
    pair.acceptor.streams.send(0x03ff, noFields, new Uint8Array(300_000));
    pair.advance(260, false);
    pair.flush();
  }
  const fallen = { mode: "minimal", epoch: 1, compression: "none", batchDelayMs: 2 };
  for (const { profile } of [pair.dialer, pair.acceptor]) {
    assert.deepEqual([profile!.adapted, profile!.inForce], [fallen, inForce]);
  }
  pair.advance(6000);
  for (const { profile } of [pair.dialer, pair.acceptor]) {
    assert.deepEqual(profile!.adapted, { ...fallen, mode: "standard", epoch: 2, batchDelayMs: 0 });
  }
});

Deno.test("a link stops compressing if either hello shows too few CPUs for it", () => {
  const compressionWith = (dialerCpus: number, acceptorCpus: number) => {
    const codec = {
      compress: () => undefined,
      decompress: (it: Uint8Array) => it,
      use() {},
      cpuMs: 0,
    };
    const end = (id: string, cpus: number): Partial<LinkOptions> => ({
      self: node(id, { resources: { cpus } }),
      renegotiates: true,
      capabilities: {
        ...capabilities,
        compressions: ["zstd", "none"],
        reliabilities: ["best-effort", "high"],
      },
      profiles: { "sclerotia-sclerotia": { compression: "low", adaptation: adaptive.adaptation! } },
      compression: () => codec,
    });
    const pair = Pair.up(end("a", dialerCpus), end("b", acceptorCpus));
    for (let i = 0; i < 8; i++) {
      codec.cpuMs += 26; // A tenth of a core at each end.
      pair.acceptor.streams.send(0x03ff, noFields, new Uint8Array(100));
      pair.dialer.streams.send(0x03ff, noFields, new Uint8Array(100));
      pair.advance(260);
    }
    return pair.acceptor.profile!.inForce.compression;
  };
  assert.equal(compressionWith(4, 4), "zstd");
  assert.equal(compressionWith(4, 0.25), "none");
  assert.equal(compressionWith(0.25, 4), "none");
});

Deno.test("only negotiationEnabled lets the other end propose", () => {
  const one = pairWith({ adaptation });
  one.dialer.handleBytes(proposal(1), 1000);
  assert.match(one.dialerEvents.closedBecause!.message, /the end that may not propose/);
  const both = pairWith({ negotiationEnabled: true });
  both.dialer.handleBytes(proposal(1), 1000);
  assert.equal(both.dialer.profile!.adapted!.mode, "minimal");
  assert.equal(pairWith({}).dialer.profile!.adapted, undefined);
});

Deno.test("frames that are malformed, out of turn or not negotiated close the link", () => {
  const cases: [Pair, Uint8Array, RegExp][] = [
    [pairWith({ adaptation }), proposal(2), /epoch 2 in epoch 0/],
    [pairWith({ adaptation }), proposal(1, 7), /does not allow/],
    [pairWith({ adaptation }), proposal(1, 1, 1), /does not allow/],
    [pairWith({ adaptation }), control("link.propose", new Uint8Array(5)), /too short/],
    [pairWith({ adaptation }), control("link.load", new Uint8Array(2)), /too short/],
    [pairWith({ adaptation }), control("link.confirm", Uint8Array.of(0, 0, 0, 1)), /not proposed/],
    [pairWith({ adaptation }, { renegotiates: false }), proposal(1), /unexpected link.propose/],
  ];
  for (const [pair, frame, message] of cases) {
    pair.acceptor.handleBytes(frame, 1000);
    assert.match(pair.acceptorEvents.closedBecause!.message, message);
  }
});
