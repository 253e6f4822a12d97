// The kernel works towards the declared configuration, whatever its plugins' setups and cleanups do.
import assert from "node:assert/strict";
import fc from "fast-check";
import { z } from "zod";
import { FakeHost } from "../../tests/doubles/kernel.ts";
import { Kernel } from "./kernel.ts";
import { capability, definePlugin, live, maybe, slot } from "./plugin.ts";
import { reloadGuards } from "./reload_guard.ts";

const never = new Promise(() => {});
const notes = slot("notes");

/** Plugins that each hold an exclusive port, and whose setups and cleanups fail as `faults` says. */
class World {
  readonly host = new FakeHost();
  readonly kernel = new Kernel(this.host);
  /** By id: `setup` and `cleanup` are each `fails`, `hangs`, a promise to await, or absent. */
  faults = {};
  /** The setting of the instance that holds each port. */
  readonly ports = new Map();
  readonly setups = [];
  readonly violations = [];
  readonly #plugins = {};

  /** @param graph for each id, the kind of need that it has of others. */
  constructor(graph) {
    for (const [id, uses] of Object.entries(graph)) this.#plugins[id] = this.#plugin(id, uses);
  }

  get running() {
    return this.kernel.running().map(({ id }) => id).sort();
  }

  /** Starts to apply a setting for each id. The result has an `outcome` once that has ended. */
  begin(settings) {
    const entries = Object.entries(settings)
      .map(([id, n]) => ({ id, plugin: this.#plugins[id], config: { n } }));
    const change = { outcome: undefined };
    this.kernel.apply(entries).then(() => "applied", (error) => error)
      .then((it) => change.outcome = it);
    return change;
  }

  async apply(settings) {
    const change = this.begin(settings);
    await this.host.until(() => change.outcome !== undefined, 3_600_000, 5000);
    return change.outcome;
  }

  #misbehave(id, step) {
    if (this.faults[id]?.[step] === "fails") throw new Error("the database is down");
    return this.faults[id]?.[step] === "hangs" ? never : this.faults[id]?.[step];
  }

  #plugin(id, uses) {
    const forms = { one: (it) => it, maybe, live };
    const needs = Object.fromEntries(
      Object.entries(uses).map(([other, kind]) => [other, forms[kind](capability(other))]),
    );
    return definePlugin({
      name: id,
      summary: id,
      provides: capability(id),
      needs: { ...needs, notes: live(notes) },
      config: z.strictObject({ n: z.int() }),
      setup: async ({ config, needs, own, contribute }) => {
        this.setups.push(id);
        if (this.ports.has(id)) this.violations.push(`the port of ${id} is in use`);
        this.ports.set(id, config.n);
        own({ [Symbol.dispose]: () => void this.ports.delete(id) });
        own({ [Symbol.asyncDispose]: async () => await this.#misbehave(id, "cleanup") });
        contribute(notes, id);
        contribute(notes, id);
        needs.notes.each(() => ({
          [Symbol.asyncDispose]: async () => await this.#misbehave(id, "detach"),
        }));
        await this.#misbehave(id, "setup");
        return id;
      },
    });
  }
}

/** `prices` has failed in a reload and in its rollback, so neither it nor `shop` runs. */
async function afterFailedRollback() {
  const world = new World({ prices: {}, shop: { prices: "one" }, mail: {} });
  await world.apply({ prices: 1, shop: 1, mail: 1 });
  world.faults.prices = { setup: "fails" };
  const error = await world.apply({ prices: 2, shop: 1, mail: 1 });
  assert.match(error.remedy, /retries the plugins of the previous configuration/);
  assert.deepEqual(world.kernel.missing(), ["prices", "shop"]);
  return world;
}

Deno.test("a plugin that fails in a rollback is retried with backoff until it runs", async () => {
  const world = await afterFailedRollback();
  assert.throws(() => world.kernel.get(capability("prices")), /"prices" failed to start/);
  await world.host.advance(120_000);
  world.setups.length = 0;
  await world.host.advance(300_000);
  assert.ok(world.setups.length >= 10 && world.setups.length <= 21, `${world.setups.length}`);

  world.faults = {};
  await world.host.advance(30_000);
  assert.deepEqual(Object.fromEntries(world.ports), { prices: 1, shop: 1, mail: 1 });
  assert.deepEqual([world.kernel.missing(), world.host.pendingTimers], [[], 0]);
});

Deno.test("a retry that hangs delays neither a change to another plugin nor a stop", async () => {
  const world = await afterFailedRollback();
  world.faults.prices = { setup: "hangs" };
  await world.host.advance(20_000);
  assert.ok(world.ports.has("prices"));
  const change = world.begin({ prices: 1, shop: 1, mail: 2 });
  await world.host.advance(0);
  assert.deepEqual([change.outcome, world.ports.get("mail")], ["applied", 2]);

  await world.host.advance(12_000); // The interrupted setup reaches its timeout.
  assert.ok(world.ports.has("prices"));
  await world.kernel.stop();
  assert.deepEqual([world.ports.size, world.host.pendingTimers], [0, 0]);
});

Deno.test("a reload that repairs a missing plugin also starts those that wait for it", async () => {
  const world = await afterFailedRollback();
  world.faults = {};
  const change = world.begin({ prices: 3, shop: 1, mail: 1 });
  await world.host.advance(0);
  assert.deepEqual([change.outcome, world.running], ["applied", ["mail", "prices", "shop"]]);
});

Deno.test("a missing plugin that is no longer declared is not retried", async () => {
  const world = await afterFailedRollback();
  assert.equal(await world.apply({ mail: 1 }), "applied");
  assert.deepEqual([world.kernel.missing(), world.host.pendingTimers], [[], 0]);
});

Deno.test("a failed boot is not retried, and speaks of no previous configuration", async () => {
  const world = new World({ prices: {} });
  world.faults.prices = { setup: "fails" };
  const { message, remedy } = await world.apply({ prices: 1 });
  assert.doesNotMatch(`${message} ${remedy}`, /previous/);
  assert.deepEqual([world.kernel.missing(), world.host.pendingTimers], [[], 0]);
});

Deno.test("a setup or a cleanup that hangs is named after a few seconds", async () => {
  for (const [step, verb] of [["setup", "start"], ["cleanup", "stop"]]) {
    const world = new World({ prices: {} });
    await world.apply({ prices: 1 });
    world.faults.prices = { [step]: "hangs" };
    world.begin({ prices: 2 });
    await world.host.advance(1000);
    assert.deepEqual(world.kernel.missing(), []);
    await world.host.advance(5000);
    const { message, fields } = world.host.lines.at(-1);
    assert.deepEqual([message, fields.plugin], [`Still waiting for a plugin to ${verb}`, "prices"]);
    assert.deepEqual(world.kernel.missing(), ["prices"]);
  }
});

Deno.test("many cleanups that hang delay a stop by at most twice its timeout", async () => {
  const host = new FakeHost();
  const kernel = new Kernel(host, { stopTimeoutMs: 1000 });
  let released = 0;
  const setup = ({ own }) => {
    for (let count = 0; count < 20; count++) {
      own({ [Symbol.dispose]: () => void released++ });
      own({ [Symbol.asyncDispose]: () => never });
    }
  };
  const config = z.strictObject({});
  const provides = capability("pool");
  const plugin = definePlugin({ name: "pool", summary: "", provides, needs: {}, config, setup });
  await kernel.apply([{ id: "pool", plugin }]);
  const stopped = assert.rejects(kernel.stop(), { code: "plugin_stop_failed" });
  await host.advance(2020);
  assert.equal(released, 20);
  await stopped;
});

Deno.test("a guard's check refuses a change before its plugin stops, without holding anything", async () => {
  const kernel = new Kernel(new FakeHost());
  let starts = 0;
  const plugin = definePlugin({
    name: "prices",
    summary: "Checks its port.",
    provides: capability("prices"),
    needs: {},
    config: z.strictObject({ port: z.int() }),
    setup({ contribute }) {
      starts++;
      contribute(reloadGuards, { check: ({ port }) => assert.ok(port > 0, "no such port") });
    },
  });
  await kernel.apply([{ id: "prices", plugin, config: { port: 1 } }]);
  await assert.rejects(
    kernel.apply([{ id: "prices", plugin, config: { port: 0 } }]),
    /"prices" refused its configuration: no such port/,
  );
  assert.equal(starts, 1);
});

const ids = [..."abcde"];
const forEachId = (arbitrary, requiredKeys = []) =>
  fc.record(Object.fromEntries(ids.map((id) => [id, arbitrary])), { requiredKeys });
const fault = fc.constantFrom(undefined, undefined, "fails", "hangs");
const step = fc.record({
  settings: forEachId(fc.nat(1)),
  faults: forEachId(fc.record({ setup: fault, cleanup: fault, detach: fault })),
  pauseMs: fc.constantFrom(0, 700, 40_000),
});

Deno.test("once random faults end, exactly the declared plugins run, and until then they are missing", async () => {
  const needs = forEachId(forEachId(fc.constantFrom("one", "maybe", "live")), ids);
  const steps = fc.array(step, { minLength: 1, maxLength: 5 });
  const property = fc.asyncProperty(needs, steps, async (needs, steps) => {
    // A plugin needs only earlier ones, so that there is no cycle.
    const earlier = (id) => Object.entries(needs[id]).filter(([other]) => other < id);
    const world = new World(
      Object.fromEntries(ids.map((id) => [id, Object.fromEntries(earlier(id))])),
    );
    let declared = Object.fromEntries(ids.map((id) => [id, 0]));
    assert.equal(await world.apply(declared), "applied");
    for (const { settings, faults, pauseMs } of steps) {
      world.faults = faults;
      if (await world.apply(settings) === "applied") declared = { ...settings };
      await world.host.advance(pauseMs);
      const accounted = [...world.running, ...world.kernel.missing()];
      assert.deepEqual(accounted.sort(), Object.keys(declared).sort());
    }
    world.faults = {};
    await world.host.advance(600_000);
    assert.deepEqual(world.running, Object.keys(declared).sort());
    assert.deepEqual(Object.fromEntries(world.ports), declared);
    assert.deepEqual([...world.kernel.live(notes)].sort(), world.running.flatMap((id) => [id, id]));
    assert.deepEqual([world.kernel.missing(), world.violations], [[], []]);
  });
  await fc.assert(property, { numRuns: 150 });
});

Deno.test("a stop does not wait for a guard's check", async () => {
  const host = new FakeHost();
  const kernel = new Kernel(host);
  const plugin = definePlugin({
    name: "prices",
    summary: "Its check hangs.",
    provides: capability("prices"),
    needs: {},
    config: z.strictObject({ port: z.int() }),
    setup: ({ contribute }) => void contribute(reloadGuards, { check: () => never }),
  });
  await kernel.apply([{ id: "prices", plugin, config: { port: 1 } }]);
  const reload = kernel.apply([{ id: "prices", plugin, config: { port: 2 } }]).catch((it) => it);
  await host.advance(1000);
  void kernel.stop();
  await host.advance(0);
  assert.deepEqual([kernel.running(), host.pendingTimers], [[], 0]);
  assert.equal((await reload).code, "closed");
});

Deno.test("a setup that a reload has interrupted ends before the next one of its plugin", async () => {
  const world = await afterFailedRollback();
  const slow = Promise.withResolvers<void>();
  world.faults.prices = { setup: slow.promise };
  await world.host.advance(2000);
  world.faults = {};
  world.setups.length = 0;
  world.begin({ prices: 1, shop: 1, mail: 2 });
  await world.host.advance(10_000);
  assert.deepEqual(world.setups, ["mail"]);
  slow.resolve();
  await world.host.advance(0);
  assert.deepEqual(world.running, ["mail", "prices", "shop"]);
});
