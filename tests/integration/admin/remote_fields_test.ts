/** Which configuration fields may be set remotely. */
import assert from "node:assert/strict";
import { z } from "zod";
import { capability, definePlugin, type Plugin } from "../../../core/kernel/plugin.ts";
import { settingsPlugin } from "../../../plugins/cluster/settings/plugin.ts";
import { checkRemoteChange } from "../../../core/node/config/remote_changes.ts";
import { remoteFieldsOf } from "../../../core/node/config/remote_fields.ts";
import { builtIns } from "../../../plugins/catalog/mod.ts";

const fields = z.strictObject({
  timeout: z.number().optional(),
  admins: z.array(z.string()).optional(),
  read: z.boolean().optional(),
  pools: z.record(z.string(), z.object({ size: z.number(), owner: z.string() }).partial())
    .optional(),
});

function pluginOf(config: z.ZodType): Plugin<unknown> {
  const provides = capability<unknown>("it");
  return definePlugin({ name: "it", summary: "", provides, needs: {}, config, setup: () => ({}) });
}

/** The reason why a change is refused; undefined if it is allowed. */
function refusal(plugin: Plugin<unknown>, before: object | undefined, after: object) {
  const entries = (config?: object) => config === undefined ? [] : [{ id: "it", plugin, config }];
  try {
    checkRemoteChange(entries(before), entries(after));
  } catch (error) {
    return (error as Error).message;
  }
}

Deno.test("a plugin that marks fields lets only those be set remotely", () => {
  const mark = { "x-remote": ["timeout", "read", "pools.*.size"] };
  const schemas = [
    fields.meta(mark),
    fields.meta({ ...mark, id: "named" }),
    fields.meta(mark).transform((it) => it),
    fields.transform((it) => it).meta(mark),
  ];
  for (const plugin of schemas.map(pluginOf)) {
    const own = { admins: ["ada"], pools: { a: { owner: "ada" } } };
    const change = (more: object) => refusal(plugin, own, { ...own, ...more });
    assert.equal(change({ timeout: 1, read: true }), undefined);
    assert.equal(change({ pools: { a: { owner: "ada", size: 1 }, b: { size: 2 } } }), undefined);
    assert.equal(change({ admins: ["eve"] }), "it: admins cannot be set remotely");
    assert.equal(change({ admins: undefined }), "it: admins cannot be set remotely");
    assert.equal(change({ pools: {} }), "it: pools.a.owner cannot be set remotely");
    assert.equal(change({ timeot: 1 }), undefined, "the kernel reports a misspelt key");
    assert.equal(refusal(plugin, undefined, { timeout: 1 }), undefined);
    assert.match(refusal(plugin, undefined, own)!, /admins/);
  }
  assert.match(
    refusal(pluginOf(fields.meta({ "x-remote": true })), {}, { timeout: 1 })!,
    /timeout/,
  );
});

Deno.test("in a plugin that marks nothing, the names of the fields decide", () => {
  for (const plugin of [fields, fields.extend({ at: z.date().optional() })].map(pluginOf)) {
    assert.equal(refusal(plugin, {}, { timeout: 1, admins: ["eve"] }), undefined);
    assert.match(refusal(plugin, {}, { read: true })!, /read controls access/);
  }
});

Deno.test("a built-in's files and credentials are neither added, changed nor removed", async () => {
  const cases = [
    ["prometheus", "tokenPath"],
    ["admin", "tokenPath"],
    ["identity", "caCertPath"],
    ["tls", "caCertPath"],
    ["swim", "keyringPath"],
    ["consul", "tokenPath"],
    ["consul", "tokenEnv"],
    ["etcd", "caCertPath"],
    ["file", "dir"],
    ["databases", "folder"],
  ];
  for (const [name, field] of cases) {
    const plugin = (await builtIns[name]()).default;
    const [own, other] = [{ [field]: "A" }, { [field]: "B" }];
    for (const [before, after] of [[own, {}], [own, other], [{}, other]]) {
      assert.match(refusal(plugin, before, after) ?? name, /cannot be set remotely/);
    }
  }
});

Deno.test("a plugin's last file cannot be removed remotely, listed or not", () => {
  const config = z.strictObject({ secretFile: z.string().optional() });
  for (const schema of [config, config.meta({ "x-remote": ["secretFile"] })]) {
    const plugin: Plugin<unknown> = {
      ...pluginOf(schema),
      permissions: (it) => ({ read: Object.values(Object(it)) }),
    };
    const own = { secretFile: "a" };
    assert.match(refusal(plugin, own, {})!, /the files, environment variables or programs/);
    assert.equal(refusal(plugin, own, { secretFlie: "a" }), undefined, "the kernel reports it");
  }
});

Deno.test("a server cannot be switched from https to http remotely", async () => {
  const consul = (await builtIns.consul()).default;
  const own = { address: "https://127.0.0.1:8500", tokenEnv: "TOKEN" };
  for (const address of ["http://127.0.0.1:8500", undefined]) {
    assert.match(refusal(consul, own, { ...own, address })!, /https cannot be switched off/);
  }
  assert.equal(refusal(consul, own, { ...own, service: "other" }), undefined);
});

Deno.test("a plugin that `use` names cannot be replaced remotely by the built-in of its id", () => {
  const [own, builtIn] = [fields, fields].map((it) => [{ id: "policy", plugin: pluginOf(it) }]);
  assert.throws(() => checkRemoteChange(own, builtIn), /policy: "use" cannot be removed remotely/);
});

Deno.test("every built-in plugin lists its remote fields, and none is a secret", async () => {
  const plugins: Plugin<unknown>[] = [settingsPlugin];
  for (const load of Object.values(builtIns)) {
    plugins.push((await load()).default);
  }
  for (const plugin of plugins) {
    const listed = remoteFieldsOf(plugin);
    assert.ok(listed, `${plugin.name} has no x-remote`);
    for (const path of listed) {
      const field = path.reduce(
        (at, key) => key === "*" ? at?.additionalProperties : at?.properties?.[key],
        Object(plugin.schema()),
      );
      assert.ok(field, `${plugin.name} has no field ${path.join(".")}`);
      assert.doesNotMatch(
        path.at(-1)!,
        /^(insecure|allow|tokens?|username|encrypt.*|.*(Path|Env))$/,
      );
    }
  }
});
