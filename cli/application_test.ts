import assert from "node:assert/strict";
import { z } from "zod";
import { capability, definePlugin } from "../core/kernel/plugin.ts";
import { resolveEntries } from "../core/node/configurator.ts";
import { catalog } from "../plugins/catalog/mod.ts";
import { applicationOf } from "./application.ts";

const named = (name: string) =>
  definePlugin({
    name,
    summary: "Does nothing.",
    provides: capability<object>(name),
    needs: {},
    config: z.strictObject({}),
    setup: () => ({}),
  });

Deno.test("wrong options of runCommandLine are refused with the field's name", () => {
  const wrong: [unknown, RegExp][] = [
    [() => {}, /options must be an object/],
    [{ plugin: [] }, /"plugin".*"plugins"/],
    [{ app: "app.ts" }, /app must be a function/],
    [{ plugins: { a: named("a") } }, /plugins must be an array/],
    [{ plugins: [named("a"), {}] }, /plugins\[1\] is not a result of definePlugin/],
    [{ plugins: [named("a"), named("a")] }, /plugins\[1\].*already named "a"/],
    [{ plugins: [named("peers")] }, /already named "peers"/],
  ];
  for (const [options, message] of wrong) {
    assert.throws(() => applicationOf(catalog, options), { code: "invalid_argument", message });
  }
});

/** The built-in plugins of release 3. A user's plugin may have any other name. */
const reserved = `identity policy databases certificates removal peers delivery messenger spores
  latent services upkeep views bulk admin memory tcp tls quic relay sockets file
  swim static dns etcd consul kubernetes adaptive adaptive_bandwidth
  consistent_hash latency least_connections load locality operation round_robin
  sticky weighted raft etcd-coordination sessions failovers primary seed
  memory-exchange replication replication-log files vm invitations kubernetes-join
  volume-join http-gateway graphql public-gateway prometheus probes partition
  transactions tracing`.split(/\s+/);

Deno.test("a user's plugin runs beside a newer built-in plugin of the same name", async () => {
  const newer = Object.keys(catalog.builtIns).filter((it) => !reserved.includes(it));
  assert.deepEqual(newer.filter((it) => !it.startsWith("mycnet.")), []);
  const plugins = ["locks", "cron", "stores", "upgrade"].map(named);
  const configured = { plugins: Object.fromEntries(plugins.map((it) => [it.name, it])) };
  for (
    const entries of [
      await resolveEntries(applicationOf(catalog, { plugins }).catalog, {}, "/"),
      await resolveEntries(catalog, configured, "/"),
    ]
  ) {
    const byId = new Map(entries.map((it) => [it.id, it.plugin]));
    for (const plugin of plugins) {
      assert.equal(byId.get(plugin.name), plugin);
      assert.equal(byId.get(`mycnet.${plugin.name}`).provides.id, `mycnet.${plugin.name}`);
    }
  }
});
