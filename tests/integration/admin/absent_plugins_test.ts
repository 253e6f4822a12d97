// What the admin endpoint, the command line and the dashboard say about the plugins of a node.
import assert from "node:assert/strict";
import { cli } from "../../../cli/fakes.ts";
import { createTestCluster } from "../../../testing.ts";
import { table } from "../../../plugins/catalog/table.ts";
import { pluginsByPath } from "../../../plugins/operations/admin/absent_routes.ts";
import { browserTest } from "../../harness/chromium.ts";
import { go, inspect, press, shows, visit } from "./browser.ts";
import { bearer } from "./fixture.ts";

const token = "the-token-of-this-test";
const admin = { bindAddress: "127.0.0.1:0", token };
const minimal = { defaults: false, plugins: { admin, raft: false }, log() {} };

Deno.test("a node names the plugin that a request needs", async () => {
  await using cluster = await createTestCluster(1, { node: () => minimal });
  const address = cluster.nodes[0].adminAddress!;
  const get = async (path: string, headers = bearer(token)) =>
    await (await fetch(address + path, { headers })).json();

  const commands = { "call a/b 1": "http-gateway", "members": "swim", "queues": "mycnet.queues" };
  for (const [line, plugin] of Object.entries(commands)) {
    const { err } = await cli([...line.split(" "), "--admin", address, "--token", token]);
    assert.match(err, new RegExp(`needs the plugin "${plugin}"[^]*Add "${plugin}": {}`));
  }
  const sessions = await get("/api/v1/cluster/sessions");
  assert.deepEqual([sessions.status, sessions.code], [501, "plugin_missing"]);
  assert.match(sessions.detail, /"replication-log"/);
  assert.equal((await get("/api/v1/nothing")).plugin, undefined);
  assert.match((await get("/api/v1/cluster", {})).remedy, /nodes\/<id>\/admin\.token/);
  assert.deepEqual(Object.values(pluginsByPath).filter((it) => !(it in table)), []);
});

browserTest("the dashboard shows each node's plugins and each pair's profile", async (browser) => {
  const profiles = { "sclerotia-rhizomorph": { reliability: "best-effort" } } as const;
  const worker = { node: { type: "rhizomorph" }, plugins: { raft: false, latency: {} } } as const;
  const nodes = [minimal, { plugins: { raft: false } }, worker];
  await using cluster = await createTestCluster(3, {
    node: (index) => ({ log() {}, profiles, ...nodes[index] }),
  });
  const address = cluster.nodes[0].adminAddress!;
  const signIn = await fetch(`${address}/api/v1/session/code`, {
    method: "POST",
    headers: bearer(token),
  });
  const { page, complaints } = await visit(
    browser,
    `${address}/#code=${(await signIn.json()).code}`,
  );
  await shows(page, "node-3", ".tile");
  await go(page, "plugins");

  const row = (text: RegExp) => page.locator("tr", { hasText: text }).waitFor();
  await row(/^latencybalancer––declared$/);
  await row(/^viewsviewsneeded by admindefaultdefault$/);
  await row(/^sclerotia – sclerotiahigh-performancememory.*high1$/);
  await row(/^sclerotia – rhizomorphadaptivememory.*best-effort2$/);
  await inspect(page, "plugins");
  await press(page, "declared");
  await page.locator("tr", { hasText: /^views/ }).waitFor({ state: "detached" });

  const menu = await page.locator("nav a").allInnerTexts();
  assert.ok(menu.includes("Plugins"));
  assert.deepEqual(menu.filter((it) => /Coordination|Sessions|Queues|Workflows/.test(it)), []);
  assert.deepEqual(complaints, []);
});
