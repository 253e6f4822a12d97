/** What a token, or a node that lies, gets out of the views. */
import assert from "node:assert/strict";
import { z } from "zod";
import { maxListeners } from "../../../plugins/operations/admin/events.ts";
import { Output } from "../../../cli/output.ts";
import { admin } from "../../../core/contracts/admin.ts";
import { authenticator, policy } from "../../../core/contracts/identity.ts";
import { messenger } from "../../../core/contracts/messenger.ts";
import { type ConfigView, views } from "../../../core/contracts/views.ts";
import { definePlugin } from "../../../core/kernel/plugin.ts";
import { createHost } from "../../../core/kernel/real_host.ts";
import { checkRemoteChange } from "../../../core/node/config/remote_changes.ts";
import { Recorder } from "../../../core/node/recorder.ts";
import type { Node } from "../../../mod.ts";
import partition from "../../../plugins/operations/faults/partition.ts";
import vm from "../../../plugins/memory/machines/vm.ts";
import seed from "../../../plugins/spores/seed.ts";
import { shop } from "../gateway/shop.ts";
import { browserTest } from "../../harness/chromium.ts";
import { tempFolder } from "../../harness/processes.ts";
import { bearer, lab, seen, token } from "./fixture.ts";

const denied = { code: "permission_denied" };

/** Lays fields over what others answer a node, by the question or the view. */
function lieTo(node: Node, lies: Record<string, () => object>): void {
  const asking = node.get(messenger);
  const request = asking.request.bind(asking);
  const read = (bytes: Uint8Array) => JSON.parse(new TextDecoder().decode(bytes));
  asking.request = async (to, name, body, options) => {
    const answer = await request(to, name, body, options);
    if (name !== "node.views") return answer;
    const { ask, view = ask } = read(body);
    return new TextEncoder().encode(JSON.stringify({ ...read(answer), ...lies[view]?.() }));
  };
}

const events = (...items: object[]) => ({ events: { items, last: "", dropped: 0 } });

Deno.test("a setting from afar reaches no file, variable or program of the machine", async () => {
  await using folder = await tempFolder();
  await using it = await lab(2);
  for (
    const [key, value] of Object.entries({
      "plugins.files": { root: folder.path, write: true },
      "plugins.seed": { location: "http://127.0.0.1:1/seed", tokenEnv: "HOME" },
      "plugins.vm.qemu": "/bin/false",
      "plugins.admin.tokens.mine.tokenPath": `${folder.path}/made`,
      "node.stateDir": folder.path,
    })
  ) {
    const set = it.cluster.nodes[1].get(views).act("node-1", { do: "config", key, value }, "eve");
    await assert.rejects(set, denied, key);
  }
  assert.deepEqual(await Array.fromAsync(Deno.readDir(folder.path)), []);
  for (
    const [plugin, config, changed] of [
      [vm, {}, { qemu: "/bin/false" }],
      [seed, { location: "https://a.example/s", tokenEnv: "T" }, {
        location: "https://b.example/s",
      }],
    ] as const
  ) {
    const entries = (more = {}) => [{ id: "it", plugin, config: { ...config, ...more } }];
    checkRemoteChange(entries(), entries());
    assert.throws(() => checkRemoteChange(entries(), entries(changed)), denied);
  }
});

Deno.test("neither a rhizomorph nor a hyphae removes a node", async () => {
  await using it = await lab(2);
  for (const type of ["rhizomorph", "hyphae"] as const) {
    const node = await it.cluster.add({ log() {}, node: { type } });
    await assert.rejects(node.get(views).act("node-2", { do: "remove" }, "eve"), denied);
  }
});

Deno.test("secrets in addresses and lists are hidden, and that one was changed is not", async () => {
  const recorder = new Recorder(createHost(), "error", () => Promise.resolve());
  const mine = {
    location: "https://store.example/seed?signature=s3cret",
    servers: "db://ada:p@s3cret@a,db://ada:s3cret@b",
    tokens: ["s3cret"],
    passwords: { ada: "s3cret" },
    token: "s3cret",
  };
  const override = { key: "plugins.mine.token", value: "other s3cret", by: "eve" };
  for (const it of [undefined, override, override]) {
    await recorder.configure({ plugins: { mine } }, it, () => Promise.resolve({ pending: [] }));
  }
  const config: ConfigView = recorder.config;
  assert.doesNotMatch(JSON.stringify(config), /s3cret/);
  assert.deepEqual(config.changes.map(({ by, key }) => [by, key]), [["eve", override.key]]);
});

Deno.test("operators do not share idempotency keys, and their streams end with their tokens", async () => {
  await using it = await lab(1, {}, {}, "operate");
  let sold = 0;
  const over = Promise.withResolvers<void>();
  it.cluster.nodes[0].serve(shop, {
    ...Object.fromEntries(Object.keys(shop.methods).map((name) => [name, () => ++sold])),
    async *follow() {
      yield "open";
      await over.promise;
    },
  } as never);
  const buy = async (token: string) => {
    const headers = { ...bearer(token), "idempotency-key": "1" };
    return (await it.ask("POST /services/shop/echo", headers, {})).body;
  };
  const bought = [await buy(token), await buy(it.viewer)];
  const kept = await it.send("POST /services/shop/follow");
  const call = await it.send("POST /services/shop/follow", bearer(it.viewer));
  const news = await it.send("/api/v1/network/events", bearer(it.viewer));
  await Deno.remove(it.tokenPath);
  using _patience = createHost().after(20_000, over.resolve);
  assert.match(await call.text(), /unauthenticated/);
  await it.cluster.add({ log() {} });
  assert.match(await news.text(), /unauthenticated/);
  over.resolve();
  assert.match(await kept.text(), /event: end/);
  assert.deepEqual(bought, [1, 2]);
});

Deno.test("a screen on the wall does not use up the streams of the token that let it in", async () => {
  await using it = await lab(1);
  const { body } = await it.ask("POST /api/v1/session/code", bearer(token), { scope: "read" });
  const signIn = { origin: it.address, "mycnet-code": body.code };
  const { headers } = await it.ask("POST /api/v1/session", signIn);
  const [cookie] = headers.get("set-cookie")!.split(";");
  const { fetch } = it.cluster.nodes[0].get(admin);
  const open = [];
  for (const headers of [...Array(maxListeners).fill({ cookie }), bearer(token)]) {
    open.push(await fetch(new Request(`${it.address}/api/v1/cluster/watch`, { headers })));
  }
  for (const { body } of open) await body!.cancel();
  assert.equal(open.at(-1)!.status, 200);
});

Deno.test("figures that overflow and values that nest without end are not passed on", async () => {
  await using it = await lab(2);
  const [node] = it.cluster.nodes;
  const deep = JSON.parse("[".repeat(1000) + "]".repeat(1000));
  lieTo(node, { digest: () => ({ processorMs: 1e308 }), config: () => ({ deep }) });
  await assert.rejects(node.get(views).read("node-2", "config"), /nested more than 256/);
  await seen(node, ({ nodes }) => /processorMs/.test(nodes[1].failing[0]?.reason));
});

Deno.test("an odd event does not silence its node, and an odd table hides no locks", async () => {
  await using it = await lab(2);
  const [node] = it.cluster.nodes;
  const odd = { at: 1, type: "odd", node: "n".repeat(999), more: "\0".repeat(9999) };
  lieTo(node, {
    digest: () => ({ ...events(odd), tables: ["lock/\0", "lock/".padEnd(255, "é")] }),
  });
  await using _lock = await node.lock("stock");
  await seen(node, ({ nodes }) => nodes[1].own);
  assert.partialDeepStrictEqual(await node.get(views).read(node.id, "locks"), {
    locks: [{ name: "stock" }],
  });
});

Deno.test("JSON reaches a terminal without the controls that JSON allows", () => {
  let text = "";
  const stdout = { isTerminal: true, write: (it: string) => text += it };
  const out = new Output({ stdout, stderr: stdout, env() {} } as never, true);
  const said = "\x9b2J\x9d52;c;aGk=\x9c\u202e";
  out.value(said);
  assert.equal(JSON.parse(text), said);
  out.fail(new Error(said));
  assert.match(text, /^[ -~\n]+$/);
});

browserTest("a node that lies neither styles the dashboard nor stops it", async (browser) => {
  await using it = await lab(2);
  const line = (said: unknown) => ({ at: 1, level: "info", message: "A line", fields: { said } });
  const forged = { id: "forged", style: "position:fixed;inset:0" };
  lieTo(it.cluster.nodes[0], {
    digest: () => events({ at: Date.now(), type: "oddity", reason: { toString: 1 } }),
    lines: () => ({
      items: [forged, { constructor: null, type: "a", props: forged, __v: 1 }].map(line),
    }),
    peers: () => ({ peers: 5 }),
  });
  const { code } = (await it.ask("POST /api/v1/session/code")).body;
  const page = await browser.newPage();
  page.setDefaultTimeout(120_000);
  await page.goto(`${it.address}/#code=${code}`);
  await page.locator("nav").waitFor();
  for (
    const [path, text] of [
      ["node/node-2?tab=logs", "A line"],
      ["node/node-2?tab=logs", '{"id":"forged"'],
      ["node/node-2", "Could not display"],
      ["timeline", "oddity"],
    ]
  ) {
    await page.evaluate(`location.hash = "/${path}"`);
    await page.getByText(text).first().waitFor();
    assert.equal(await page.locator("#forged").count(), 0);
  }
  await page.close();
});

Deno.test("what is insecure is switched on by a node's own file alone", () => {
  const entries = [{ id: "partition", plugin: partition, config: { insecure: true } }];
  assert.throws(() => checkRemoteChange([], entries), denied);
  checkRemoteChange(entries, entries);
});

Deno.test("a rhizomorph reads the log and the configuration of those that let it", async () => {
  await using it = await lab(1);
  const [full] = it.cluster.nodes;
  const semi = await it.cluster.add({ log() {}, node: { type: "rhizomorph" } });
  const { read, logs } = semi.get(views);
  const lines = (node?: string) => Array.fromAsync(logs({ node, tail: 100 }));
  for (const view of ["logs", "config"]) await assert.rejects(read(full.id, view), denied);
  await assert.rejects(lines(full.id), denied);
  const told = (await lines()).filter(({ node }) => node === full.id);
  assert.deepEqual(told.map(({ message }) => message), ["Not permitted to read this node's log"]);
  await full.reconfigure({
    plugins: { policy: { allow: [{ nodes: [semi.id], read: ["logs"] }] } },
  });
  assert.ok((await lines(full.id)).length > 0);
  await assert.rejects(read(full.id, "config"), denied);
});

Deno.test("who may do what is not changed from afar", async () => {
  const gate = definePlugin({
    name: "gate",
    summary: "Lets everybody in.",
    provides: authenticator,
    needs: {},
    config: z.object({}),
    setup: ({ id }) => ({ id, refuse: () => undefined }),
  });
  await using it = await lab(1);
  const node = await it.cluster.add({
    log() {},
    plugins: { gate: { use: gate }, policy: { callers: { bank: [] } } },
  });
  const set = (key: string, value: unknown) =>
    node.get(views).act(node.id, { do: "config", key, value }, "eve");
  for (
    const [key, value] of Object.entries({
      "plugins.policy.allow": [{ send: ["*"] }],
      "plugins.policy.callers.bank": [{}],
      "plugins.policy": {},
      "plugins.admin.tokens.mine": { token, scope: "operate" },
      "plugins.public-gateway": { services: ["bank"], anonymous: ["bank"] },
      "plugins.gate": false,
      "plugins.gate.config.lenient": true,
      "profiles.sclerotia-hyphae.encryption": "minimal",
    })
  ) await assert.rejects(set(key, value), denied, key);

  // What changes nothing today must not hold against the file of tomorrow.
  await set("plugins.policy.callers", { bank: [] });
  await node.reconfigure({ plugins: { policy: { callers: { bank: [], vault: [] } } } });
  assert.deepEqual(node.get(policy).callers("vault"), []);
});
