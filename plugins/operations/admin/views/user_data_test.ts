import assert from "node:assert/strict";
import type { Views } from "../../../../core/mod.ts";
import { readerViews } from "./user_data.ts";

const hidden = "(needs the scope operate)";

function readAsReader(name: string, view: object): Promise<unknown> {
  const views = { read: () => Promise.resolve(view) } as unknown as Views;
  return readerViews(views, ["tls", "consul"]).read("a", name);
}

Deno.test("a failover names the shards that have moved, but no lock or election", async () => {
  const work = (lock: string) => [
    { kind: "shards", name: "cart/1" },
    { kind: "locks", name: lock },
    { kind: "leaderships", name: lock },
  ];
  const view = (lock: string) => ({ failovers: [{ moves: work(lock), pending: work(lock) }] });
  assert.deepEqual(await readAsReader("failovers", view("user/ada")), view(hidden));
});

Deno.test("a user's plugin is hidden under any id, and in changes", async () => {
  const shown = { consul: { service: "a" }, east: { use: "consul", config: { service: "b" } } };
  const own = { tls: { use: "./tls.ts", config: { pin: 1 } }, tenants: { ada: "pin" } };
  const config = { plugins: { ...shown, ...own, swim: false } };
  const changes = [
    { key: "plugins.consul.service", from: "z", to: "a" },
    { key: "plugins.tenants.ada", from: "old", to: "pin" },
    { key: "plugins.tls.config.pin", to: 1 },
    { key: "plugins.tls", from: own.tls, to: false },
  ];
  const pending = [{ key: "plugins.tenants.ada" }];
  const seen = { plugins: { ...shown, tls: hidden, tenants: hidden, swim: false } };
  assert.deepEqual(
    await readAsReader("config", { declared: config, running: config, changes, pending }),
    {
      declared: seen,
      running: seen,
      pending: [{ key: "plugins.tenants" }],
      changes: [
        changes[0],
        { key: "plugins.tenants", from: hidden, to: hidden },
        { key: "plugins.tls", from: hidden, to: hidden },
        { key: "plugins.tls", from: hidden, to: false },
      ],
    },
  );
});

Deno.test("what a routing rule matches is hidden, whatever its type", async () => {
  const view = (phone: unknown, ids: unknown[], isIll: unknown) => ({
    rules: [{ match: { input: { phone, ids, isIll } }, to: [{ version: 1 }] }],
  });
  assert.deepEqual(
    await readAsReader("routing", view(4915112345678, [7, "a"], true)),
    view(hidden, [hidden, hidden], hidden),
  );
});
