import { encode } from "@mycnet/protocols/codec";
import { noFields } from "@mycnet/protocols/frame";
import { encodeSpore, type SporeFields, sporeStatement } from "@mycnet/protocols/spore";
import fc from "fast-check";
import assert from "node:assert/strict";
import { z } from "zod";
import type { Credentials } from "../../../../core/contracts/identity.ts";
import { errorCodes, MycnetError } from "../../../../core/kernel/errors.ts";
import { parseAddress } from "../../../../core/kit/address.ts";
import {
  chainOf,
  directoryType,
  FakeNetwork,
  type FakeNode,
  type FakeTrust,
  serve,
  signed,
  view,
} from "../../../../tests/doubles/services.ts";
import { defineService } from "../../../../service.ts";

/** The record of a node as it travels, signed by whoever sends it. */
function recordOf(signer: FakeNode, node: string, said = {}, over: Partial<SporeFields> = {}) {
  const bytes = encodeSpore({
    ...signer.spores.table.about(`services/${signer.id}`)[0].spore,
    subject: node,
    origin: node,
    body: encode({ addresses: [], services: [], ...said }),
    ...over,
  });
  const { sign } = signed(signer.peers.self);
  const { signature, chain } = sign(sporeStatement(bytes, sign(bytes).chain));
  return [bytes, signature, chain, 0];
}

function send(from: FakeNode, to: FakeNode, ...spores: unknown[]): void {
  from.peers.link(to.id)!.send(directoryType, noFields, encode({ spores }));
}

Deno.test("what a node serves is known to all, also to those it is not linked to", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const [a, , , d] = chainOf(network, ["a", "b", "c", "d"], signed);
  const serving = serve(d, "things");
  await network.settle();
  assert.deepEqual(view(a), { things: ["d"] });
  await serving[Symbol.asyncDispose]();
  await network.settle();
  assert.deepEqual(view(a), {});
});

Deno.test("while an upgrade is under way, the list tells who serves a lower version", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const [a, b, c] = chainOf(network, ["a", "b", "c"]);
  const things = (version: number) =>
    defineService("things", { version, methods: { get: { input: z.void(), output: z.number() } } });
  b.layer.serve(things(2), { get: () => 2 });
  c.layer.serve(things(1), { get: () => 1 });
  await network.settle();
  const [{ service, nodes, older }] = a.layer.list();
  assert.deepEqual([service.version, nodes, older], [2, ["b", "c"], ["c"]]);
});

Deno.test("a service is described by its JSON Schemas", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const [a, b] = chainOf(network, ["a", "b"]);
  b.layer.serve(
    defineService("things", {
      version: 4,
      methods: {
        get: { input: z.object({ key: z.string() }), output: z.number(), idempotent: true },
        when: { input: z.void(), upload: z.string(), stream: z.date() },
      },
    }),
    { get: () => 1, when: () => [] },
  );
  await network.settle();
  const [{ service, nodes }] = a.layer.list();
  assert.deepEqual(nodes, ["b"]);
  assert.equal(service.version, 4);
  const [get, when] = service.methods;
  assert.equal(get.kind, "unary");
  assert.equal(get.idempotent, true);
  assert.deepEqual(get.input?.properties, { key: { type: "string" } });
  assert.equal(get.output?.type, "number");
  assert.equal(when.kind, "duplex");
  assert.equal(when.uploadItem?.type, "string");
  assert.equal(when.streamItem, undefined); // A Date has no JSON Schema.
});

Deno.test("a node that joins later learns everything by its first link", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const [a, b] = chainOf(network, ["a", "b"], signed);
  serve(a, "one");
  serve(b, "two");
  await network.settle();
  const late = network.add("late", { trust: signed });
  serve(late, "two");
  network.link("late", "a");
  await network.settle();
  for (const node of [a, b, late]) {
    assert.deepEqual(view(node), { one: ["a"], two: ["b", "late"] }, node.id);
  }
});

Deno.test("addresses from records are hints for the peers, and withdrawn with the record", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const [a] = chainOf(network, ["a", "b", "c"]);
  await network.settle();
  assert.deepEqual(
    a.peers.hints.map(({ id, addresses, source, keep }) => ({ id, addresses, source, keep })),
    ["b", "c"].map((id) => ({
      id,
      addresses: [`memory://${id}`],
      source: "directory",
      keep: false,
    })),
  );
  await network.crash("c");
  await network.clock.advance(700_000);
  assert.deepEqual(a.peers.hints.map((it) => it.id), ["b"]);
});

Deno.test("news that goes to many links is encoded once, and each news as it is then", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const hub = network.add("hub");
  const leaves = ["a", "b", "c", "d"].map((id) => network.add(id));
  for (const { id } of leaves) network.link("hub", id);
  await network.settle();
  const sent: Uint8Array[] = [];
  for (const link of hub.peers.links()) {
    const send = link.send.bind(link);
    link.send = (type, fields, body) => {
      sent.push(body);
      return send(type, fields, body);
    };
  }
  for (const name of ["one", "two"]) {
    sent.length = 0;
    serve(leaves[0], name);
    await network.settle();
    assert.equal(sent.length, 3, "to all but where it came from");
    assert.equal(new Set(sent).size, 1);
    for (const leaf of leaves) assert.deepEqual(view(leaf)[name], ["a"]);
  }
});

Deno.test("a push that was lost is made good by the next comparison", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const [a, b] = chainOf(network, ["a", "b"]);
  await network.settle();
  const link = a.peers.link("b")!;
  link.silent = true;
  serve(a, "lost");
  await network.settle();
  assert.deepEqual(view(b), {});
  link.silent = false;
  await network.clock.advance(10_100);
  assert.deepEqual(view(b), { lost: ["a"] });
});

Deno.test("the record of a node that crashed is forgotten by all at about the same time, and not handed back", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const [a, b, c] = chainOf(network, ["a", "b", "c"]);
  const doomed = network.add("doomed");
  network.link("c", "doomed");
  serve(doomed, "things");
  await network.settle();
  // While somebody is linked to it, everybody goes on believing in it.
  await network.clock.advance(1_500_000);
  for (const node of [a, b, c]) assert.deepEqual(view(node), { things: ["doomed"] });
  for (const link of doomed.peers.links()) link.silent = link.other.silent = true;
  doomed.peers.links()[0].cut();
  network.nodes.delete("doomed");
  await network.clock.advance(150_000);
  assert.deepEqual(view(a), { things: ["doomed"] });
  await network.clock.advance(170_000);
  for (const node of [a, b, c]) assert.deepEqual(view(node), {}, node.id);
  await network.clock.advance(250_000);
  for (const node of [a, b, c]) assert.deepEqual(view(node), {}, node.id);
  let stopped = false;
  const stopping = doomed.layer[Symbol.asyncDispose]().then(() => stopped = true);
  await network.clock.until(() => stopped);
  await stopping;
});

Deno.test("a node that said goodbye is served no more, and is welcome back", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const [a, b] = chainOf(network, ["a", "b"]);
  serve(b, "things");
  await network.settle();
  b.peers.link("a")!.cut(true, true);
  assert.deepEqual(view(a), {});
  assert.deepEqual(a.layer.records().map((it) => it.node), ["a"]);
  network.link("a", "b");
  await network.settle();
  assert.deepEqual(view(a), { things: ["b"] });
});

Deno.test("the directory holds as many records and bytes as it may, and counts the rest", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const small = network.add("small", { settings: { maxRecords: 5 } });
  network.add("hub");
  network.link("small", "hub");
  for (let i = 0; i < 10; i++) {
    network.add(`n${i}`);
    network.link("hub", `n${i}`);
  }
  await network.settle();
  assert.equal(small.layer.records().length, 5);
  assert.ok(small.spores.table.counts.dropped >= 6);
});

Deno.test("one record that changes without end is passed on a hundred times until the next comparison", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const [restless, hub, leaf] = chainOf(network, ["restless", "hub", "leaf"]);
  await network.settle();
  const onward = hub.peers.link("leaf")!;
  const before = onward.sent;
  for (let version = 1; version <= 500; version++) {
    send(restless, hub, recordOf(restless, "other", {}, { sequence: version }));
    await network.settle();
  }
  assert.equal(onward.sent - before, 100);
  await network.clock.advance(20_000);
  const known = leaf.layer.records().find(({ node }) => node === "other");
  assert.equal(known?.version, 500, "the last word arrives all the same");
});

Deno.test("calls by name go by what the directory says of the method", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const [a, b] = chainOf(network, ["a", "b"]);
  const def = defineService("things", {
    version: 2,
    methods: {
      get: { input: z.object({ key: z.string() }), output: z.string(), idempotent: true },
      list: { input: z.void(), stream: z.number() },
      add: { input: z.void(), upload: z.number(), output: z.number() },
    },
  });
  const early = a.layer.call("things", "get", { key: "k" });
  await network.settle();
  b.layer.serve(def, {
    get: ({ key }) => `got ${key}`,
    list: () => [1, 2, 3],
    add: async (_, { upload }) => (await Array.fromAsync(upload)).reduce((x, y) => x + y, 0),
  });
  assert.equal(await early, "got k");
  assert.deepEqual(await Array.fromAsync(a.layer.stream("things", "list", undefined)), [1, 2, 3]);
  const upload = (async function* () {
    yield 1;
    yield 2;
  })();
  assert.equal(await a.layer.call("things", "add", undefined, { upload }), 3);
  const failing = async (call: Promise<unknown>) => {
    const error = await call.then(() => assert.fail("it succeeded"), (it) => it);
    return `${error.code}: ${error.message}`;
  };
  assert.match(await failing(a.layer.call("things", "put", 1)), /^not_found: .*get, list, add/);
  assert.match(await failing(a.layer.call("things", "list", 1)), /^invalid_argument: .*use stream/);
  assert.match(await failing(a.layer.call("things", "add", 1)), /^invalid_argument: .*upload/);
  assert.match(
    await failing(a.layer.call("things", "get", { key: 1 })),
    /^invalid_argument: .*key/,
  );
  const unknown = failing(a.layer.call("nothing", "get", 1, { timeout: 100 }));
  await network.clock.advance(120);
  assert.match(await unknown, /^unavailable: .*known services: things/);
  const astray = a.layer.call("things", "get", { key: "k" }, { node: "bb", timeout: 100 });
  const refused = assert.rejects(astray, {
    code: "unavailable",
    message: 'things/get: unknown node "bb", did you mean "b"?',
    remedy: errorCodes.unknown_peer,
  });
  await network.clock.advance(120);
  await refused;
});

Deno.test("a record that its owner did not sign is refused and counted, and not passed on", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const [a, b, c] = chainOf(network, ["a", "b", "c"], signed);
  await network.settle();
  send(a, b, recordOf(a, "victim"));
  send(a, b, recordOf(a, "victim", {}, { origin: "a" }));
  send(a, b, recordOf(a, "a", {}, { sequence: 9999 }).with(1, new Uint8Array(32)));
  await network.settle();
  assert.deepEqual(b.layer.records().map((it) => it.node).toSorted(), ["a", "b", "c"]);
  assert.equal(b.spores.table.counts.refused, 3);
  assert.equal(c.spores.table.counts.refused, 0);
});

Deno.test("whatever addresses a record names, and however few its peers can hold, the records behind it are taken in", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const [a, b] = chainOf(network, ["a", "b"]);
  await network.settle();
  const learn = b.peers.learn.bind(b.peers);
  b.peers.learn = (hint) => {
    for (const address of hint.addresses) parseAddress(address);
    if (hint.id === "one-too-many") throw new MycnetError("overloaded", "the book is full");
    return learn(hint);
  };
  const record = (node: string, addresses: string[]) => {
    const services = [{ name: `of-${node}`, version: 1, methods: [] }];
    return recordOf(a, node, { addresses, services });
  };
  const records = [
    record("evil", ["nonsense", "memory://evil", "tcp://a:0"]),
    record("one-too-many", ["memory://x"]),
    record("good", ["memory://good"]),
  ];
  send(a, b, ...records);
  await network.settle();
  assert.deepEqual(view(b), {
    "of-evil": ["evil"],
    "of-good": ["good"],
    "of-one-too-many": ["one-too-many"],
  });
  const hinted = b.peers.hints.map(({ id, addresses }) => [id, ...addresses]);
  assert.deepEqual(hinted.slice(-2), [["evil", "memory://evil"], ["good", "memory://good"]]);
});

Deno.test("a message is read up to the first thing that is no record, and its sender is still heard", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const [a, b] = chainOf(network, ["a", "b"]);
  await network.settle();
  const link = a.peers.link("b")!;
  for (let i = 0; i < 30; i++) {
    link.send(directoryType, noFields, encode({ spores: Array.from({ length: 50 }, () => i) }));
  }
  serve(a, "late");
  await network.settle();
  assert.deepEqual(view(b), { late: ["a"] });
  assert.equal(b.spores.table.counts.refused, 30);
});

Deno.test("a record replaces one of a lower version or an older start, and never the other way round", async () => {
  await fc.assert(fc.asyncProperty(
    fc.array(fc.tuple(fc.integer({ min: 1, max: 3 }), fc.integer({ min: 1, max: 5 })), {
      minLength: 1,
      maxLength: 20,
    }),
    async (stamps) => {
      const network = new FakeNetwork();
      await using _ = network;
      const [a, b] = chainOf(network, ["a", "b"]);
      await network.settle();
      let best = [0, 0];
      for (const [generation, version] of stamps) {
        if (generation > best[0] || (generation === best[0] && version > best[1])) {
          best = [generation, version];
        }
        send(a, b, recordOf(a, "x", {}, { clock: generation * 1000, sequence: version }));
      }
      await network.settle();
      const held = b.layer.records().find((it) => it.node === "x")!;
      assert.deepEqual([held.generation, held.version], best);
    },
  ));
});

Deno.test("a node that finds its own record ahead of itself goes on from there", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const [a, b] = chainOf(network, ["a", "b"]);
  await network.settle();
  send(b, a, recordOf(a, "a", {}, { sequence: 50 }).with(2, []));
  await network.settle();
  assert.equal(a.layer.records()[0].version, 51);
  assert.equal(b.layer.records().find((it) => it.node === "a")!.version, 51);
});

Deno.test("a record that names more than its bounds allow is refused whole, though its owner signed it", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const [a, b] = chainOf(network, ["a", "b"], signed);
  await network.settle();
  const method = { name: "m", kind: "unary", idempotent: true };
  const service = { name: "s", version: 1, methods: [] as unknown[] };
  const many = <T>(count: number, value: T): T[] => Array.from({ length: count }, () => value);
  let sequence = 100;
  let rejected = 0;
  const say = async (what: Record<string, unknown>) => {
    send(a, b, recordOf(a, "a", what, { sequence: sequence++ }));
    await network.settle();
    await network.clock.advance(20_000); // Only three are checked in vain between two comparisons.
    return b.spores.table.counts.refused;
  };
  for (
    const beyond of [
      { addresses: many(33, "a:1") },
      { addresses: ["x".repeat(256)] },
      { services: many(1025, service) },
      { services: [{ ...service, methods: many(1025, method) }] },
    ]
  ) assert.equal(await say(beyond), ++rejected, JSON.stringify(beyond).slice(0, 60));
  assert.equal(await say({ addresses: many(32, "a:1"), services: [service] }), rejected);
});

Deno.test("a record is signed anew when its owner's certificate is renewed", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const renewed = new Set<(credentials: Credentials) => void>();
  const following: FakeTrust = (self) => ({
    ...signed(self),
    onCredentials: (changed) => {
      renewed.add(changed);
      return { [Symbol.dispose]: () => renewed.delete(changed) };
    },
  });
  const a = network.add("a", { trust: following });
  const b = network.add("b", { trust: signed });
  network.link("a", "b");
  serve(a, "things");
  await network.settle();
  const version = () => b.layer.records().find(({ node }) => node === "a")!.version;
  const before = version();
  for (const changed of renewed) changed({ certificate: "", privateKey: "", authorities: "" });
  await network.settle();
  assert.equal(version(), before + 1);
  assert.deepEqual(view(b), { things: ["a"] });
});
