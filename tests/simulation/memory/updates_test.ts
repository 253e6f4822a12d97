// Updates of a region, the registrations of its callback, and a module's own memory.
import assert from "node:assert/strict";
import { z } from "zod";
import { replication, withoutCallContext } from "../../../core/mod.ts";
import { defineService, writeRegion } from "../../../mod.ts";
import { scenario } from "../harness.ts";
import { bytes, Site } from "./site.ts";

const once = { seeds: 1, runs: 1, transport: { authentication: "fiat" } } as const;
const where = defineService("where", {
  version: 1,
  methods: { ask: { input: z.null(), output: z.string() } },
});

/** Hosts the region on nodes in turn, and returns the terms so far, the latest first. */
async function host(site, names, options = {}) {
  const terms = [];
  const module = options.version && Uint8Array.of(1);
  for (const name of names) {
    site.nodes[name].value.hostRegion("orders", { bytes, module, ...options }, (region) => {
      const memory = new WebAssembly.Memory({ initial: 1 });
      const isRestored = options.version && region.attach(memory);
      terms.unshift({
        name,
        region,
        memory,
        isRestored,
        heap: () => new Uint8Array(memory.buffer),
      });
    });
    await site.sim.run(1000);
  }
  return terms;
}

function fail(error = new Error("a bug")) {
  throw error;
}

function trap() {
  throw new WebAssembly.RuntimeError("unreachable");
}

scenario("an update that throws is undone, and no other write is", once, async (sim) => {
  const site = await Site.start(sim, "xy");
  const terms = await host(site, "xy");
  const { update, commit, bytes, shared } = terms[0].region;
  bytes[0] = 1;
  const outcomes = await Promise.allSettled([
    update(() => bytes[1] = 2),
    update(() => bytes.fill(9) && fail()),
    update(() => writeRegion(shared, (it) => it[2] = 3)),
    update(async () => await bytes.fill(9)),
    update(() => void assert.rejects(commit(), /inside region.update/)),
  ]);
  assert.deepEqual(outcomes.map((it) => it.value ?? it.reason?.code ?? it.reason?.message), [
    2,
    "a bug",
    3,
    "invalid_argument",
    undefined,
  ]);
  sim.crash("x");
  await sim.until(() => terms.length === 2, 20_000);
  assert.deepEqual([...terms[0].region.bytes.filter(Boolean)], [1, 2, 3]);
});

scenario("run keeps the writes of a throw, and update does not undo them", once, async (sim) => {
  const site = await Site.start(sim, "xy");
  const terms = await host(site, "xy", { version: "1" });
  const { region: { run, update }, heap } = terms[0];
  const outcomes = await Promise.allSettled([
    run(() => (heap()[0] = 1) && fail()),
    update(() => heap().fill(9) && fail()),
    run(() => heap()[1] = 2),
    update(() => fail()),
    run(async () => await heap().fill(9)),
  ]);
  assert.deepEqual(outcomes.map((it) => it.value), [undefined, undefined, 2, undefined, undefined]);
  assert.equal(sim.logs.filter((it) => /Use region.run/.test(it.fields.remedy)).length, 1);
  sim.crash("x");
  await sim.until(() => terms.length === 2, 20_000);
  assert.deepEqual([...terms[0].heap().filter(Boolean)], [1, 2]);
});

scenario("a trap discards its batch, and repeated ones degrade health", once, async (sim) => {
  const site = await Site.start(sim, "x");
  const terms = await host(site, "x", { version: "1" });
  const reasons = () => site.nodes.x.value.health().reasons.join();
  for (let traps = 0; traps < 3; traps++) {
    assert.doesNotMatch(reasons(), /keeps trapping/);
    const [term] = terms;
    const count = () => term.heap()[0]++;
    await term.region.run(count);
    const outcomes = await Promise.allSettled(
      [count, trap, count].map((it) => term.region.run(it)),
    );
    assert.deepEqual(outcomes.map((it) => it.reason.code), ["closed", undefined, "closed"]);
    await sim.until(() => terms[0] !== term, 2000);
    assert.equal(terms[0].heap()[0], traps + 1);
  }
  assert.match(reasons(), /keeps trapping \(.*unreachable/);
  await sim.run(60_000);
  assert.doesNotMatch(reasons(), /keeps trapping/);
});

for (
  const [method, before] of [
    ["run", "nothing"],
    ["run", "a commit"],
    ["run", "a nested call"],
    ["update", "nothing"],
  ]
) {
  scenario(`a handler whose ${method} meets a trap after ${before}`, once, async (sim) => {
    const site = await Site.start(sim, "x");
    const terms = await host(site, "x", { version: "1" });
    const { a, x } = site.nodes;
    const other = defineService("other", { version: 1, methods: where.methods });
    x.value.serve(other, { ask: () => "" });
    let starts = 0;
    x.value.serve(where, {
      async ask() {
        const { region } = terms[0];
        if (before === "a commit") await region.commit();
        if (before === "a nested call") await x.value.client(other).ask(null);
        if (starts++ === 0) withoutCallContext(() => region.run(trap)).catch(() => {});
        return await region[method](() => "x");
      },
    });
    await sim.run(1000);
    const answer = await a.value.client(where).ask(null).catch((it) => it.mayHaveRun);
    const isRepeated = method === "run" && before === "nothing";
    assert.deepEqual([answer, starts > 1], isRepeated ? ["x", true] : [true, false]);
  });
}

scenario("a full heap warns, and still has room to delete and export", once, async (sim) => {
  const site = await Site.start(sim, "xy");
  const terms = await host(site, "x", { version: "1" });
  const write = (share, options?) => {
    const { region, memory, heap } = terms[0];
    return region.run(() => {
      memory.grow((2 * bytes - heap().length) / 65_536);
      return heap()[Math.floor(share * bytes)] = 7;
    }, options);
  };
  const restarted = async (work) => {
    const [term] = terms;
    await work;
    await sim.until(() => terms[0] !== term, 2000);
  };
  const report = () => site.nodes.x.value.health().reports.replication;
  await write(0.7);
  assert.equal(report().status, "healthy");
  await write(0.8);
  assert.match(report().reason, /has reached 80%/);
  assert.ok(report().allowsDeploy);
  await restarted(Promise.all([
    assert.rejects(write(0.5), { code: "closed" }),
    assert.rejects(write(0.9), { code: "too_large", remedy: /useReserve/ }),
  ]));
  assert.match(report().reason, /has reached 80%/);
  await write(0.95, { useReserve: true });
  await write(0.9);
  await restarted(write(1.5, { discard: true }).then((it) => assert.equal(it, 7)));
  await restarted(assert.rejects(write(1.5, { useReserve: true }), { code: "too_large" }));
  assert.equal(terms[0].heap().filter(Boolean).length, 4);
});

scenario("a heap is refused by another build, also from a file", once, async (sim) => {
  const site = await Site.start(sim, "xyz");
  const build = (byte) => ({ version: "1", module: Uint8Array.of(byte) });
  const [{ region }] = await host(site, "x", build(1));
  await region.run(() => region.bytes[0] = 7);
  const newer = await host(site, "y", build(2));
  const reasons = () => site.nodes.y.value.health().reasons.join();
  const [, fingerprint] = /export the data.*compatibleWith: \["(\w+)"/.exec(reasons());
  assert.ok((await site.operator.report("y")).blocksDeploy);
  assert.equal(await region.run(() => region.bytes[0]), 7);
  const file = await site.save("a");
  await site.stop("x");
  await site.load("y", file, { overwrite: true });
  await sim.run(15_000);
  assert.deepEqual(newer, []);
  const [trusting] = await host(site, "z", { ...build(2), compatibleWith: [fingerprint] });
  assert.equal(trusting.region.bytes[0], 7);
});

scenario("a load is known until a commit, and an early file has its version", once, async (sim) => {
  const site = await Site.start(sim, "xy");
  const terms = await host(site, "xy", { version: "1" });
  const wasLoadedAfter = async (event) => {
    const [term] = terms;
    await event();
    await sim.until(() => terms[0] !== term && terms[0].region.backup !== undefined, 20_000);
    return terms[0].region.wasLoaded;
  };
  const failOver = () => site.nodes.a.value.get(replication).failOver("orders");
  assert.equal(terms[0].region.wasLoaded, false);
  const file = await site.save("a");
  assert.equal(await wasLoadedAfter(() => site.load("y", file, { overwrite: true })), true);
  assert.equal(await wasLoadedAfter(failOver), true);
  await terms[0].region.run(() => {});
  await sim.run(1000);
  assert.equal(await wasLoadedAfter(failOver), false);
});

scenario("a read or an error waits for the writes that it has seen", once, async (sim) => {
  const site = await Site.start(sim, "xy");
  const [{ region }] = await host(site, "xy");
  sim.pause("y", 1000);
  let settled = 0;
  const count = () => settled++;
  void region.update(() => region.bytes[0] = 1).then(count);
  await sim.run(100);
  void region.update(() => region.bytes[0]).then(count);
  void region.update(() => fail()).catch(count);
  await sim.run(800);
  assert.equal(settled, 0);
  await sim.until(() => settled === 3, 1000);
});

for (const ending of ["returns nothing", "throws", "never returns"]) {
  scenario(`a service ends with the term of a callback that ${ending}`, once, async (sim) => {
    const site = await Site.start(sim, "xy");
    const { a, x, y } = site.nodes;
    const first = x.value.hostRegion("orders", { bytes }, async (region) => {
      await region.commit();
      x.value.serve(where, { ask: () => "x" });
      if (ending === "throws") fail();
      if (ending === "never returns") await new Promise(() => {});
    });
    await sim.run(1000);
    y.value.hostRegion("orders", { bytes }, () => void y.value.serve(where, { ask: () => "y" }));
    await first[Symbol.asyncDispose]();
    await sim.run(3000);
    for (const it of [a, x, a, x]) assert.equal(await it.value.client(where).ask(null), "y");
  });
}

scenario("a heap survives growth, a handover, a crash and a file", once, async (sim) => {
  const site = await Site.start(sim, "xyz");
  const terms = await host(site, "xyz", { version: "1" });
  const moves = [
    () => site.stop(terms[0].name),
    async () => site.load(terms[0].name, await site.save("a"), { overwrite: true }),
    () => sim.crash(terms[0].name),
  ];
  for (const [at, move] of moves.entries()) {
    const { region, memory, heap, isRestored } = terms[0];
    assert.equal(isRestored, at > 0);
    await region.update(() => {
      const end = memory.grow(2) * 65_536;
      heap()[end] = ++region.bytes[0];
    });
    await move();
    await sim.until(() => terms[0].region !== region, 20_000);
    assert.deepEqual(terms[0].heap(), heap());
    assert.equal(terms[0].region.bytes[0], at + 1);
  }
});

scenario("a trap, a throw after growth and an overflow start a new instance", once, async (sim) => {
  const site = await Site.start(sim, "xy");
  const terms = await host(site, "x", { version: "1" });
  const failures = [
    [/unreachable/, () => fail(new WebAssembly.RuntimeError("unreachable"))],
    [/a bug/, ({ memory }) => memory.grow(1) && fail()],
    [{ code: "too_large" }, ({ memory, heap }) => memory.grow(16) && heap().fill(9)],
  ];
  for (const [at, [expected, change]] of failures.entries()) {
    const [term] = terms;
    const earlier = term.region.update(() => term.heap()[0]++);
    await assert.rejects(term.region.update(() => term.heap().fill(9) && change(term)), expected);
    await earlier;
    await sim.until(() => terms[0] !== term, 2000);
    assert.deepEqual([terms[0].heap().length, ...terms[0].heap().filter(Boolean)], [
      65_536,
      at + 1,
    ]);
  }
});

scenario("a standby with another version is degraded, and takes nothing", once, async (sim) => {
  const site = await Site.start(sim, "xy");
  const [{ region }] = await host(site, "x", { version: "1" });
  await region.commit();
  const newer = await host(site, "y", { version: "2" });
  const reasons = () => site.nodes.y.value.health().reasons.join();
  assert.match(reasons(), /has version "1", but this code has version "2".*export the data/);
  assert.ok((await site.operator.report("y")).blocksDeploy);
  await site.stop("x");
  await sim.run(30_000);
  assert.deepEqual(newer, []);
  assert.match(reasons(), /has version "1"/);
  await assert.rejects(site.nodes.y.value.memory("orders", { bytes }), /this code has no version/);
});

scenario("an error that unwinds the module's stack starts a new instance", once, async (sim) => {
  // (module (import "m" "f" (func)) (func (export "run") call 0))
  const code = "0061736d01000000010401600000020701016d01660000030201000707010372756e0001" +
    "0a0601040010000b";
  const module = new WebAssembly.Module(Uint8Array.fromHex(code));
  const { run } = new WebAssembly.Instance(module, { m: { f: () => fail() } }).exports;
  const exception = new WebAssembly.Exception(new WebAssembly.Tag({ parameters: [] }), []);
  const site = await Site.start(sim, "xy");
  const terms = await host(site, "x", { version: "1" });
  for (const change of [() => run(), () => fail(exception)]) {
    const [term] = terms;
    const outcomes = await Promise.allSettled([change, () => 1].map(term.region.update));
    assert.deepEqual(outcomes.map((it) => it.status), ["rejected", "fulfilled"]);
    await sim.until(() => terms[0] !== term, 2000);
  }
});

scenario("a callback's beforeStop ends with its term", once, async (sim) => {
  const site = await Site.start(sim, "xy");
  const node = site.nodes.x.value;
  let runs = 0;
  const hosted = node.hostRegion("orders", { bytes }, () => void node.beforeStop(() => runs++));
  await sim.until(() => hosted.isPrimary);
  await hosted[Symbol.asyncDispose]();
  await site.stop("x");
  assert.equal(runs, 0);
});

scenario("health names grow if a module has not noticed its memory's growth", once, async (sim) => {
  const site = await Site.start(sim, "xy");
  const [first] = await host(site, "x", { version: "1" });
  await first.region.update(() => first.memory.grow(1));
  const y = site.nodes.y.value;
  const used = Promise.withResolvers();
  y.hostRegion("orders", { bytes, version: "1", module: Uint8Array.of(1) }, (region) => {
    const memory = new WebAssembly.Memory({ initial: 1 });
    const { buffer } = memory;
    region.attach(memory);
    region.update(() => new Uint8Array(buffer)).catch(used.resolve);
  });
  await site.stop("x");
  await used.promise;
  assert.match(y.health().reasons.join(), /pass `grow` to region.attach/);
});
