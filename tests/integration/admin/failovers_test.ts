// Real processes: one host of sessions is killed, and the commands and the dashboard tell of it.
import assert from "node:assert/strict";
import { failovers } from "../../../core/contracts/failover.ts";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { createNode } from "../../../mod.ts";
import { runMycnet } from "../../harness/cluster_cli.ts";
import { TestCluster } from "../../harness/cluster.ts";
import { browserTest } from "../../harness/chromium.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { rootPath, startDeno, startMycnet } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";
import { go, inspect, shows, visit } from "./browser.ts";
import { cart } from "./cart.ts";

const hostileKey = "<b>ada\u001b[2J";

/** Three voters in this process, and two gossiping processes that host `cart`, as does voter `a`. */
async function shop() {
  await using stack = new AsyncDisposableStack();
  const [voters, workers] = [["a", "b", "c"], ["x", "y"]];
  const cluster = stack.use(
    await TestCluster.create([
      ...voters.map((id) => ({ id, type: "sclerotia" } as const)),
      ...workers.map((id) => ({ id, type: "rhizomorph" } as const)),
    ]),
  );
  for (const id of [...voters, ...workers]) {
    // The killed host must stay listed, however slow the machine is.
    const plugins = { "swim": {}, "replication-log": { replaceAfter: "1h" } };
    await cluster.declare(id, id === "a" ? [] : ["a"], { plugins });
  }
  const start = async (id: string) =>
    stack.use(await createNode({ config: cluster.configPath(id), log() {} }));
  const [a] = [await start("a"), await start("b"), await start("c")];
  const [x] = workers.map((id) =>
    stack.use(
      startDeno([
        "run",
        "-A",
        `${rootPath}tests/integration/admin/cart.ts`,
        cluster.configPath(id),
      ]),
    )
  );
  a.host(cart, { create: () => ({ items: 0 }), add: (count, { state }) => state.items += count });
  await waitFor("every host owns a shard, and has a copy of all", async () => {
    const [log] = await a.get(replicationLog).status().catch(() => []);
    const owners = new Set(log?.shards.map((it) => it.copies[0]?.node));
    return owners.size === 3 &&
      log.shards.every(({ copies }) => copies.filter((it) => it.role === "backup").length === 2);
  });
  const words = ["--node", "b", "--config", cluster.configPath("b")];
  const run = async (...args: string[]) => {
    const { code, stdout, stderr } = await runMycnet([...args, ...words]);
    return { code, text: [...stdout, ...stderr].join("\n") };
  };
  const records = () => a.get(failovers).list();
  const kill = async () => {
    x.signal("SIGKILL");
    await waitFor(
      "the kill is recorded",
      async () => (await records()).some((it) => it.held.sessions),
    );
  };
  const call = () => a.session(cart, hostileKey).add(1, { timeout: "60s" });
  return Object.assign(stack.move(), { words, run, kill, call });
}

clusterTest("after kill -9, the commands show the failover and the shards", async () => {
  await using it = await shop();
  await it.kill();
  assert.match((await it.run("failovers")).text, /^\d+ +x \(down\) .* sessions: \d/m);
  assert.match((await it.run("failovers", "x")).text, /^sessions +cart\/\d +[ay] +[\d.]+m?s$/m);
  assert.match((await it.run("failovers", "nobody")).text, /no failover has the id or node/);

  const calls = setInterval(() => void it.call().catch(() => {}), 100);
  const { text } = await it.call().then(() => it.run("sessions", "cart"))
    .finally(() => clearInterval(calls));
  assert.match(text, /^cart +disk +6 /m);
  assert.match(text, /^"<b>ada\\u001b\[2J" +[\d.]+ +[ay]$/m);
  assert.match(text, /No data from x: /);
  await it.call();

  const unconfirmed = await it.run("sessions", "accept-loss", "cart");
  assert.match(unconfirmed.text, /confirmation required; nothing was changed/);
  assert.notEqual(unconfirmed.code, 0);
  const confirmed = await it.run(
    "sessions",
    "accept-loss",
    "cart",
    "--shard",
    "1",
    "--yes",
    "--json",
  );
  assert.deepEqual(JSON.parse(confirmed.text), { name: "cart", shards: [] });
});

browserTest("the dashboard shows sessions and a failover", async (browser) => {
  await using it = await shop();
  await using command = startMycnet(["dashboard", ...it.words]);
  const { page, complaints } = await visit(browser, await command.line("its address", (it) => it));
  await shows(page, "x", ".tile");
  await it.kill();
  await go(page, "sessions");
  await waitFor("the hot key is shown as text", async () => {
    await it.call();
    return await page.getByText('"<b>ada\\u001b[2J"').count() > 0;
  });
  await shows(page, "No data from x");
  await inspect(page, "sessions");

  await go(page, "timeline?q=failover");
  const entry = page.getByRole("row").filter({ has: page.getByText(/^(node failed|failover)$/) });
  await entry.filter({ hasText: "sessions: " }).getByRole("link").first().click();
  await shows(page, "Failover of x");
  await shows(page, /cart\/\d/);
  await inspect(page, "failover");
  assert.deepEqual(complaints, []);
});
