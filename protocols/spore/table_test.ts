import fc from "fast-check";
import assert from "node:assert/strict";
import {
  decidedBy,
  defaultSporeTableConfig,
  nextSporeClock,
  outranks,
  readSpore,
  type SignedSpore,
  type SporeFields,
  type SporeTable,
  type SporeTier,
  sporeTiers,
} from "./mod.ts";
import { hasher, sporeOf, start, tableOf } from "./fakes.ts";

const hourMs = 3_600_000;
const read = (over: Partial<SporeFields>) => readSpore(sporeOf(over), hasher)!;
const after = (ms: number) => ({ monotonicMs: ms, wallMs: start.wallMs + ms });
const clockAt = (ms: number) => after(ms).wallMs * 1000;

function fateOf(
  table: SporeTable,
  spore: unknown,
  tier: SporeTier = "latent",
  now = start,
): string {
  const fate = table.merge(spore, tier, now, 0);
  if (fate === undefined) return "no news";
  return "check" in fate ? `${fate.check}${fate.isFault ? " fault" : ""}` : "merged";
}

Deno.test("the signed bytes and the hash of a spore stay what they are", () => {
  const golden = [
    [
      {},
      "9da773706f72652f31a474657374a576616c7565a17802a161a973636c65726f74696164cf000665172898800000c200c40101 f0a3fac11445f2bcdaf75e2f2ec4d4f3",
    ],
    [
      { kind: "node", tier: "primary", sequence: 300, bound: true, expiresAt: 7 },
      "9da773706f72652f31a474657374a46e6f6465a17800a161a973636c65726f74696164cf0006651728988000cd012cc307c40101 4086f28129f3a82a50f31480608ccaf6",
    ],
  ] as const;
  for (const [fields, expected] of golden) {
    const { signed: [bytes], hash } = read(fields);
    assert.equal(`${bytes.toHex()} ${hash}`, expected);
  }
});

const refusals: readonly [what: string, spore: unknown, fate: string, tier?: SporeTier][] = [
  ["is forged", sporeOf().with(0, sporeOf({ sequence: 1 })[0]), "cryptographic fault"],
  ["names another origin than its signer", sporeOf({}, { origin: "b" }), "cryptographic fault"],
  ["has a revoked signer", sporeOf({ origin: "revoked" }), "cryptographic"],
  ["has expired", sporeOf({ expiresAt: start.wallMs }), "temporal"],
  ["is dated two hours ahead", sporeOf({ clock: clockAt(2 * hourMs) }), "temporal"],
  ["is oversized", sporeOf({ body: new Uint8Array(65_537) }), "consistency fault"],
  ["is of another cluster", sporeOf({ cluster: "other" }), "consistency fault"],
  ["claims more trust than is certified", sporeOf({}, { trust: 10 }), "consistency fault"],
  ["claims another type", sporeOf({}, { type: "hyphae" }), "consistency fault"],
  ["has a body not of its kind", sporeOf({ body: Uint8Array.of(0xff) }), "consistency fault"],
  ["is of a later version's kind", sporeOf({ kind: "novel" }), "consistency"],
  ["is gossiped as primary", sporeOf({ tier: "primary" }), "consistency fault"],
  ["lies about another node", sporeOf({ kind: "node", subject: "b" }), "trust fault"],
  ["is a rhizomorph's seed", sporeOf({ tier: "seed", type: "rhizomorph" }), "trust fault", "seed"],
  ["is primary by little trust", sporeOf({ tier: "primary", trust: 74 }), "trust fault", "primary"],
];
for (const [what, spore, fate, tier] of refusals) {
  Deno.test(`a spore that ${what} is refused: ${fate}`, () => {
    const table = tableOf();
    assert.equal(fateOf(table, spore, tier), fate);
    assert.equal(table.revision, 0);
  });
}

Deno.test("a replayed spore is no news, and costs no verification", () => {
  let verified = 0;
  const table = tableOf({ verify: () => (verified++, { ok: true, principal: undefined }) });
  const fates = [1, 2, 1, 2].map((sequence) => fateOf(table, sporeOf({ sequence })));
  assert.deepEqual(fates, ["merged", "merged", "no news", "no news"]);
  assert.equal(verified, 2);
});

Deno.test("a clock that is ahead delays a spore, unless it is a node's word about itself", () => {
  const table = tableOf();
  const clock = clockAt(2 * hourMs);
  assert.equal(fateOf(table, sporeOf({ clock, kind: "node", subject: "a" })), "merged");
  assert.equal(fateOf(table, sporeOf({ clock }), "latent", after(hourMs)), "merged");
  assert.equal(nextSporeClock(start.wallMs, clock), clock + 1);
});

Deno.test("tier counts before clock, that before sequence, that before trust, that before the hash", () => {
  const ranked = [
    read({ tier: "primary", clock: 1 }),
    read({ tier: "seed", clock: 2 }),
    read({ clock: 4, trust: 1 }),
    read({ clock: 3, sequence: 2, trust: 2 }),
    read({ clock: 3, sequence: 1, trust: 4 }),
    read({ clock: 3, sequence: 1, trust: 3 }),
  ];
  const reasons = ranked.slice(1).map((it, at) =>
    outranks(ranked[at], it) && decidedBy(ranked[at], it)
  );
  assert.deepEqual(reasons, ["tier", "tier", "clock", "sequence", "trust"]);
  const [a, b] = [1, 2].map((it) => read({ body: Uint8Array.of(it) }));
  assert.notEqual(outranks(a, b), outranks(b, a), "a signer that contradicts itself");
});

Deno.test("merging is commutative, associative and idempotent", () => {
  const some = fc.array(
    fc.record({
      subject: fc.constantFrom("x", "y"),
      tier: fc.constantFrom(...sporeTiers),
      origin: fc.constantFrom("a", "b", "revoked"),
      clock: fc.nat(2),
      sequence: fc.nat(1),
      trust: fc.constantFrom(60, 100),
      body: fc.uint8Array({ maxLength: 1 }),
    }).map((it) => sporeOf(it)),
  );
  const merged = (...lists: SignedSpore[][]) => {
    const table = tableOf();
    for (const it of lists.flat()) table.merge(it, readSpore(it, hasher)!.tier, start);
    return ["value/x", "value/y"].flatMap((it) => table.about(it)).map((it) => it.spore.signed);
  };
  fc.assert(fc.property(some, some, some, (a, b, c) => {
    assert.deepEqual(merged(a, b), merged(b.toReversed(), a));
    assert.deepEqual(merged(merged(a, b), c), merged(a, merged(b, c)));
    assert.deepEqual(merged(a, a), merged(a));
  }));
});

Deno.test("one origin takes half of a kind's room at most, and nothing of another kind's", () => {
  for (const bound of [{ maxRecords: 4 }, { maxBytes: 5400 }]) {
    const table = tableOf({ config: () => ({ ...defaultSporeTableConfig, ...bound }) });
    const fates = [..."aaabbc"].map((origin, at) =>
      fateOf(table, sporeOf({ origin, subject: `${at}` }))
    );
    assert.deepEqual(fates, ["merged", "merged", "room", "merged", "merged", "room"]);
    assert.equal(fateOf(table, sporeOf({ subject: "0", sequence: 1 })), "merged");
    assert.equal(fateOf(table, sporeOf({ kind: "node", subject: "a" })), "merged");
  }
});

Deno.test("ten origins that write all they can leave room for one more", () => {
  for (const bound of [{ maxRecords: 400 }, { maxBytes: 500_000 }]) {
    const table = tableOf({ config: () => ({ ...defaultSporeTableConfig, ...bound }) });
    let count = 0;
    const write = (origin: string) => fateOf(table, sporeOf({ origin, subject: `${count++}` }));
    for (const origin of "abcdefghij") while (write(origin) === "merged");
    assert.deepEqual([..."kkk"].map(write), ["merged", "merged", "room"]);
  }
});

Deno.test("a bound spore ends 300 s after its origin was last there, and one that is not stays", () => {
  const table = tableOf();
  for (const bound of [true, false]) fateOf(table, sporeOf({ subject: `${bound}`, bound }));
  table.sweep(after(hourMs), () => true);
  assert.deepEqual(table.sweep(after(hourMs + 300_000), () => false), ["a"]);
  table.sweep(after(hourMs + 300_001), () => false);
  assert.deepEqual([...table.tier("latent").keys()], ["value/false"]);
  assert.equal(table.ageMs("a", after(3 * hourMs)), 2 * hourMs);
});
