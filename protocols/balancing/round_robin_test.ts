import assert from "node:assert/strict";
import fc from "fast-check";
import { RoundRobin, type TurnTaker } from "./mod.ts";

interface Weighted extends TurnTaker {
  readonly weight: number;
}

const byWeight = ({ weight }: Weighted) => weight;
const takers = (ids: string, weights: readonly number[] = []): Weighted[] =>
  [...ids].map((id, at) => ({ id, weight: weights[at] ?? 1 }));
const take = (turns: RoundRobin<Weighted>, servers: readonly Weighted[], count: number) =>
  Array.from({ length: count }, () => servers[turns.next(servers)].id).join("");

Deno.test("servers that are all light take turns by their weights", () => {
  const servers = [{ id: "a", share: 0.003 }, { id: "b", share: 0.001 }];
  const turns = new RoundRobin<typeof servers[number]>((it) => it.share);
  const toA = Array.from({ length: 400 }, () => turns.next(servers)).filter((it) => it === 0);
  assert.equal(toA.length, 300);
});

Deno.test("every server has its turn, and then they start again", () => {
  assert.equal(take(new RoundRobin(), takers("abc"), 7), "abcabca");
  assert.equal(take(new RoundRobin(byWeight), takers("abc"), 7), "abcabca");
  assert.equal(take(new RoundRobin(), takers("abc", [1, 0.1, 0.1]), 4), "abca");
});

Deno.test("whoever joins or leaves shifts nobody else's turn", () => {
  const turns = new RoundRobin();
  assert.equal(take(turns, takers("bdf"), 2), "bd");
  assert.equal(take(turns, takers("abf"), 1), "f", "d is gone, and f is still next");
  assert.equal(take(turns, takers("abcdef"), 1), "a");
  assert.equal(take(turns, takers("bc"), 3), "bcb");
});

Deno.test("by weight, each has its part of the turns, to one", () => {
  const weights = fc.array(fc.double({ min: 0.05, max: 1, noNaN: true }), { maxLength: 20 });
  fc.assert(fc.property(weights, fc.integer({ min: 1, max: 200 }), (light, rounds) => {
    const servers = [1, ...light].map((weight, at) => ({ id: `${at + 1000}`, weight }));
    const turns = new RoundRobin(byWeight);
    const counts = servers.map(() => 0);
    // The heaviest server has one turn in each round.
    while (counts[0] < rounds) counts[turns.next(servers)]++;
    for (const [at, { weight }] of servers.entries()) {
      assert.ok(Math.abs(counts[at] - rounds * weight) <= 1 + weight, `${counts}`);
    }
  }));
});

Deno.test("a light server's turns are spread over time", () => {
  const servers = takers("ab", [1, 0.25]);
  const order = take(new RoundRobin(byWeight), servers, 50);
  assert.match(order, /^a*(ba{4})*b?a*$/);
});

Deno.test("where only light servers are left, they share the turns", () => {
  const servers = takers("abcd", [0.2, 0.2, 0.2, 0.2]);
  const order = take(new RoundRobin(byWeight), servers, 400);
  for (const { id } of servers) assert.equal(order.split(id).length - 1, 100);
});
