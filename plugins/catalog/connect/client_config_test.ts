import assert from "node:assert/strict";
import { coordination } from "../../../core/mod.ts";
import { catalog } from "../mod.ts";
import { clientConfig } from "./client_config.ts";

Deno.test("a script runs the one coordination plugin of a project without defaults", async () => {
  const etcd = { "etcd-coordination": {} };
  const insecure = { identity: { insecure: true }, tcp: {} };
  const cases = [
    [{}, "raft"],
    [insecure, "raft"],
    [etcd, "etcd-coordination"],
    [{ ...insecure, ...etcd }, "etcd-coordination"],
  ];
  for (const [plugins, expected] of cases) {
    const config = clientConfig({ defaults: false, plugins }, "script", plugins.identity ?? {});
    const entries = await catalog.resolve(config, { baseDir: "/" });
    const engines = entries.filter((it) => it.plugin.provides.id === coordination.id);
    assert.deepEqual(engines.map((it) => it.id), [expected]);
    assert.ok(entries.some((it) => it.id === "sessions"));
  }
});

Deno.test("a script keeps the project's policy, so that it calls no confined device", () => {
  const policy = { allow: [{ tags: { role: "meter" }, only: true }] };
  const { plugins } = clientConfig({ plugins: { policy } }, "script", {});
  assert.deepEqual(plugins?.policy, { use: "policy", config: policy });
});
