import assert from "node:assert/strict";
import { z } from "zod";
import { sameExcept } from "./config.ts";
import { fakeHost, thing, tracing } from "../../tests/doubles/kernel.ts";
import { Kernel } from "./kernel.ts";
import { definePlugin, maybe } from "./plugin.ts";
import { type ReloadGuard, reloadGuards } from "./reload_guard.ts";

const base = thing("base");
const holder = thing("holder");
const extra = thing("extra");
const other = thing("other");

/** Starts a guarded plugin on top of one whose `limit` is live and whose `port` is not. */
async function lab(guard: ReloadGuard = { holds: () => "orders" }) {
  const trace: string[] = [];
  const make = tracing(trace);
  const provider = definePlugin({
    name: "base",
    summary: "Provides its configuration.",
    provides: base,
    needs: {},
    config: z.strictObject({ port: z.int().default(1), limit: z.int().default(1) }),
    setup(scope) {
      const current = { ...scope.config };
      scope.onReconfigure((next) => Boolean(Object.assign(current, next)));
      scope.onReconfigure((next) => sameExcept(next, scope.config, ["limit"]));
      scope.contribute(reloadGuards, { check: ({ port }) => assert.ok(port !== 13, "port taken") });
      return current;
    },
  });
  const guarded = make(holder, {
    needs: { base, extra: maybe(extra) },
    setup: (scope) => void scope.contribute(reloadGuards, guard),
  });
  const kernel = new Kernel(fakeHost());
  const entries = (config = {}) => [
    { id: "base", plugin: provider, config },
    { id: "holder", plugin: guarded },
  ];
  const pendingOf = async (...args) => (await kernel.apply(...args)).pending.map((it) => it.key);
  await kernel.apply(entries());
  trace.length = 0;
  return { trace, make, kernel, entries, pendingOf, [Symbol.asyncDispose]: () => kernel.stop() };
}

Deno.test("a field waits while something is held, and the other fields apply", async () => {
  let held: string | undefined = "orders";
  await using it = await lab({ holds: () => held });
  const wanted = it.entries({ port: 2, limit: 2 });
  const { pending, reconfigured } = await it.kernel.apply(wanted);
  const reason = '"holder" holds orders';
  assert.deepEqual(pending, [{ key: "base.port", path: ["base", "port"], reason }]);
  assert.deepEqual([reconfigured, it.trace], [["base"], []]);
  assert.deepEqual(it.kernel.get(base), { port: 1, limit: 2 });
  held = undefined;
  assert.deepEqual(await it.pendingOf(wanted), []);
  assert.deepEqual(it.kernel.get(base), { port: 2, limit: 2 });
});

Deno.test("a refused reload reverts the live fields, and stops no protected plugin", async () => {
  await using it = await lab();
  await assert.rejects(it.pendingOf(it.entries({ port: "x" })), { code: "config_invalid" });
  await assert.rejects(it.pendingOf(it.entries({ port: 13, limit: 2 })), /port taken/);
  const broken = { id: "other", plugin: it.make(other, { setup: () => assert.fail("broken") }) };
  await assert.rejects(
    it.pendingOf([...it.entries({ port: 2, limit: 2 }), broken]),
    /failed to start: broken/,
  );
  assert.deepEqual(it.kernel.get(base), { port: 1, limit: 1 });
  assert.ok(!it.trace.includes("-holder"));
});

Deno.test("removing, replacing and adding providers waits, unless it is forced", async () => {
  await using it = await lab();
  assert.deepEqual(await it.pendingOf([]), ["holder", "base"]);
  const successor = { id: "successor", plugin: it.make(base) };
  assert.deepEqual(await it.pendingOf([successor, it.entries()[1]]), ["successor", "base"]);
  const added = [
    { id: "extra", plugin: it.make(extra) },
    { id: "other", plugin: it.make(other, { needs: { extra } }) },
  ];
  assert.deepEqual(await it.pendingOf([...it.entries(), ...added]), ["extra", "other"]);
  assert.deepEqual(it.trace, []);
  assert.deepEqual(await it.pendingOf([], { force: true }), []);
  assert.deepEqual(it.trace, ["-holder"]);
});

Deno.test("a guard that throws protects its plugin and what that uses", async () => {
  await using it = await lab({ holds: () => assert.fail("unknown"), uses: [other] });
  await it.pendingOf([...it.entries(), { id: "other", plugin: it.make(other) }]);
  assert.deepEqual(await it.pendingOf(it.entries({ port: 2 })), ["other", "base.port"]);
});
