import fc from "fast-check";
import assert from "node:assert/strict";
import { decode, encode } from "../codec/mod.ts";
import { beatMs, hopMs, type Member, SimulatedCluster, sporeOf, start } from "./fakes.ts";

/** Park and Miller's generator. */
const seeded = (seed: number) => () => (seed = seed * 48_271 % 0x7fffffff) / 0x7fffffff;

function fill({ table }: Member, from: number, to: number): void {
  for (let at = from; at < to; at++) table.merge(sporeOf({ subject: `${at}` }), "latent", start, 0);
}

/** Two that are linked, and all that they say. */
function pair() {
  const colony = new SimulatedCluster(2, seeded(1));
  const [a, b] = colony.members;
  const said: { size: number; spores?: unknown[] }[] = [];
  colony.fate = (_, it) => (said.push({ size: it.length, ...decode(it) as object }), 1);
  return { colony, a, b, link: colony.link(a, b), said };
}

Deno.test("equal nodes exchange a few dozen bytes, however much they hold", () => {
  const { colony, a, b } = pair();
  for (const it of [a, b]) fill(it, 0, 2000);
  colony.run(beatMs);
  assert.equal(colony.bytes, 2 * 26);
});

Deno.test("a session moves what differs, both ways and once, by digests within a packet and pages", () => {
  const { colony, a, b, link, said } = pair();
  fill(a, 0, 2000);
  fill(b, 3, 2500);
  a.gossip.exchange(link);
  colony.run(1000, () => a.outcome !== undefined);
  assert.ok(colony.agrees);
  assert.deepEqual([a.outcome!.merged.length, a.outcome!.sent], [500, 3]);
  assert.equal(said.flatMap((it) => it.spores ?? []).length, 503);
  for (const { size, spores } of said) assert.ok(size <= (spores ? 128 * 1024 : 1400), `${size}`);
});

Deno.test("two that begin a session at the same moment both end it", () => {
  const { colony, a, b, link } = pair();
  fill(a, 0, 50);
  a.gossip.exchange(link);
  b.gossip.exchange(link.back);
  colony.run(1000);
  assert.deepEqual([a.outcome?.merged.length, b.outcome?.merged.length], [0, 50]);
});

Deno.test("news reaches a thousand nodes in a few hops, without any comparison", () => {
  const colony = new SimulatedCluster(1000, seeded(7));
  colony.mesh(3);
  colony.fate = (_, it) => "sum" in (decode(it) as object) ? 0 : 1;
  colony.publish(colony.members[0]);
  assert.ok(colony.run(1000, () => colony.agrees) <= 14 * hopMs);
});

Deno.test("all end with the last write, whatever is lost, repeated or overtaken", () => {
  for (let seed = 1; seed <= 20; seed++) {
    const random = seeded(seed);
    const colony = new SimulatedCluster(8, random);
    colony.mesh(1);
    const delayed: (() => void)[] = [];
    colony.fate = ({ peer, back }, message) => {
      if (random() < 0.2) delayed.push(() => peer.gossip.handleMessage(back, message, colony.now));
      if (random() < 0.2) delayed.splice(random() * delayed.length, 1)[0]?.();
      return Math.floor(random() * 3);
    };
    const last = new Map<string, number>();
    for (let at = 0; at < 80; at++) {
      const subject = `${Math.floor(random() * 40)}`;
      last.set(subject, at);
      colony.publish(colony.members[at % 8], { subject, body: Uint8Array.of(at) });
      colony.run(hopMs);
    }
    colony.run(200 * beatMs, () => colony.agrees);
    for (const { table } of colony.members) {
      const held = table.range(1).map(({ spore }) => [spore.subject, spore.body[0]] as const);
      assert.deepEqual(new Map(held), last, `seed ${seed}`);
    }
  }
});

Deno.test("a bound spore lives everywhere while one link to its origin does, and ends everywhere", () => {
  const colony = new SimulatedCluster(100, seeded(3));
  const owner = colony.members.pop()!;
  colony.mesh(2);
  colony.link(owner, colony.members[0]);
  colony.publish(owner, { bound: true });
  colony.run(1_000_000);
  assert.ok(colony.members.every(({ table }) => table.revision === 1));
  colony.members[0].links.pop();
  colony.run(300_000 + 2 * beatMs);
  assert.ok(colony.members.every(({ table }) => table.sum === 0));
});

Deno.test("a forgery counts against its sender, who is then asked less; a wrong clock against nobody", () => {
  const colony = new SimulatedCluster(3, seeded(5));
  const [judge, forger, named] = colony.members;
  const [bad, good] = [forger, named].map((it) => colony.link(judge, it));
  const forged = sporeOf({ origin: named.id }, { origin: forger.id });
  judge.gossip.handleMessage(bad, encode({ spores: [forged] }), start);
  judge.gossip.handleMessage(good, encode({ spores: [sporeOf({ clock: 2 ** 52 })] }), start);
  assert.deepEqual([judge.gossip.faults(bad), judge.gossip.faults(good)], [1, 0]);
  let asked = 0;
  colony.fate = (end) => (asked += Number(end === bad), 1);
  colony.run(200 * beatMs);
  assert.ok(asked < 70, `${asked} of 200`);
  colony.publish(forger);
  colony.run(100);
  assert.ok(colony.agrees, "what is valid is merged, whoever brings it");
});

Deno.test("who asks for everything again and again is answered a few times until the next beat", () => {
  const { colony, a, link, said } = pair();
  fill(a, 0, 1000);
  for (let beat = 0; beat < 2; beat++) {
    for (let times = 0; times < 50; times++) {
      a.gossip.handleMessage(link, encode({ range: 1, stamps: [] }), colony.now);
      colony.run(hopMs);
    }
    const answered = said.splice(0).flatMap((it) => it.spores ?? []).length;
    assert.ok(answered >= 1000 && answered <= 4000, `${answered}`);
    colony.run(beatMs);
  }
});

Deno.test("nothing that arrives makes a node fail or changes what it holds", () => {
  const name = fc.constantFrom(
    ..."sum range sums stamps differ have want spores unheard ages mark turn over".split(" "),
  );
  const value = fc.oneof(
    fc.nat(40),
    fc.double(),
    fc.jsonValue(),
    fc.array(fc.array(fc.jsonValue())),
  );
  const message = fc.dictionary(name, value, { maxKeys: 3 })
    .filter((it) => !JSON.stringify(it).includes("__proto__")).map((it) => encode(it));
  fc.assert(fc.property(fc.array(fc.oneof(fc.uint8Array(), message)), (messages) => {
    const { colony, a, link } = pair();
    fill(a, 0, 3);
    for (const it of messages) a.gossip.handleMessage(link, it, start);
    colony.run(10 * hopMs);
    assert.equal(a.table.revision, 3);
  }));
});

Deno.test("a peer has only a few signatures checked in vain between two beats, by however many links", () => {
  for (const origins of [1, 1000]) {
    const { colony, a, b } = pair();
    for (let at = 0; at < 1000; at++) {
      const spore = sporeOf({ origin: `o${at % origins}` }, { origin: "revoked" });
      a.gossip.handleMessage(colony.link(a, b), encode({ spores: [spore] }), start);
    }
    assert.equal(a.table.counts.refused, origins === 1 ? 3 : 200);
  }
});

Deno.test("a peer that holds many spores which count as forged here is still heard about the rest", () => {
  const { colony, a, b, link } = pair();
  const spores = Array(300).fill(sporeOf({ origin: "stranger" }, { origin: "other" }));
  a.gossip.handleMessage(link, encode({ spores: [...spores, sporeOf()] }), start);
  colony.publish(b, { subject: "y" });
  colony.run(100);
  assert.deepEqual([...a.table.tier("latent").keys()], ["value/x", "value/y"]);
});

Deno.test("an origin that rewrites without end waits for the next beat, and holds nobody else up", () => {
  const { colony, a, b } = pair();
  colony.fate = (_, it) => "sum" in (decode(it) as object) ? 0 : 1;
  for (let at = 0; at < 200; at++) {
    colony.publish(b, { subject: `${at % 5}`, body: new Uint8Array(65_000) });
    colony.run(hopMs);
  }
  assert.ok(a.table.counts.merged < 80, `${a.table.counts.merged}`);
  colony.publish(b, { subject: "0", origin: "other" });
  colony.run(hopMs);
  assert.equal(a.table.about("value/0")[0].spore.origin, "other");
  colony.run(beatMs);
  assert.ok(colony.agrees);
});
