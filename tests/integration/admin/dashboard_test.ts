// With `-- --pictures <folder>` it leaves pictures of the pages there, as docs/pictures has them.
import assert from "node:assert/strict";
import { z } from "zod";
import { services } from "../../../core/contracts/services.ts";
import { views } from "../../../core/contracts/views.ts";
import { createNode, type Node } from "../../../mod.ts";
import { TestCluster } from "../../harness/cluster.ts";
import { browserTest } from "../../harness/chromium.ts";
import { startMycnet } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";
import { go, inspect, pictures, press, shows, visit } from "./browser.ts";
import { showCrowd } from "./fake_cluster.ts";
import { lab, orders, seen, serveOrders } from "./fixture.ts";

/** Six nodes with keys in two datacenters, at work. `reed` is a process of its own. */
async function shop() {
  await using stack = new AsyncDisposableStack();
  const ids = ["oak", "elm", "ash", "fern", "moss", "reed"];
  const cluster = stack.use(
    await TestCluster.create(
      ids.map((id, i) => ({ id, type: i < 3 ? "sclerotia" : "rhizomorph" })),
    ),
  );
  const nodes: Node[] = [];
  for (const [i, id] of ids.entries()) {
    await cluster.declare(id, ids.slice(0, Math.min(i, 3)), {
      node: {
        datacenter: i % 2 ? "frankfurt" : "amsterdam",
        rack: i < 4 ? "r1" : "r2",
        supervised: true,
      },
      plugins: i < 3 ? { replication: {} } : {},
    });
    if (id === "reed") break;
    nodes.push(stack.use(await createNode({ config: cluster.configPath(id), log() {} })));
    serveOrders(nodes[i]);
  }
  const reed = stack.use(await cluster.start("reed"));
  const [oak, elm] = nodes;
  elm.elect("billing", ({ signal }) => new Promise((resolve) => signal.onabort = resolve));
  elm.cron("invoices", "*/2 * * * * *", () => {});
  await elm.store("prices", z.number()).set("tea", 3);
  stack.use(await oak.memory("baskets", { bytes: 1 << 20 }));
  const work = setInterval(() => {
    for (let i = 0; i < (pictures ? 25 + 10 * Math.sin(Date.now() / 20_000) : 1); i++) {
      nodes[i % 2].client(orders).place({ item: "tea", count: 1, size: "small" }).catch(() => {});
      if (pictures) elm.get(services).call("greeter", "hello", { name: "Ada" }).catch(() => {});
    }
  }, 100);
  stack.defer(() => clearInterval(work));
  return Object.assign(stack.move(), { cluster, nodes, reed });
}

browserTest(
  "the dashboard shows a kill on every page, and each action does what it says",
  async (browser) => {
    await using it = await shop();
    const [oak, , , fern, moss] = it.nodes;
    await using command = startMycnet([
      "dashboard",
      "--node",
      "oak",
      "--config",
      it.cluster.configPath("oak"),
    ]);
    const address = await command.line("its address", (line) => line);
    const { page, complaints, requests } = await visit(browser, address);
    await shows(page, "reed", ".tile:not(.unhealthy)");
    assert.ok(!page.url().includes("code"));
    if (pictures) await page.waitForTimeout(600_000); // For the charts to fill.

    // Counted in the node's rounds of a second, which a slow machine stretches.
    it.reed.child.signal("SIGKILL");
    await it.reed.child.ended();
    let rounds = 0;
    await seen(oak, ({ nodes }) => ++rounds && nodes.at(-1)!.health === "unhealthy");
    assert.ok(rounds <= 4, `red in round ${rounds}, the first of which was before the kill`);
    await shows(page, "reed", ".tile.unhealthy");
    if (pictures) await page.waitForTimeout(7000);
    await inspect(page, "overview");
    await page.locator(".verdict a", { has: page.getByText("reed", { exact: true }) }).click();
    await shows(page, "Failing checks");
    await shows(page, "the node is dead");

    await oak.get(views).act(
      "fern",
      { do: "config", key: "node.metadata.team", value: "<b>x" },
      "test",
    );
    for (
      const [path, ...texts] of [
        ["map", "amsterdam", "✕"],
        ["services", "weigh"],
        ["coordination", "billing", "invoices"],
        ["stores", "prices"],
        ["spores", "baskets", "Tier latent"],
        ["api?q=actions", "/api/v1/cluster/nodes/{id}/actions"],
        ["node/fern", "tls, dialled"],
        ["node/fern?tab=calls", "adaptive"],
        ["node/fern?tab=plugins", "messenger"],
        ["node/fern?tab=configuration", '"<b>x"'],
        ["timeline?node=reed", "node failed"],
      ]
    ) {
      await go(page, path);
      for (const text of texts) await page.locator("main", { hasText: text }).waitFor();
      if (!path.includes("tab=")) await inspect(page, path.split(/\W/)[0]);
    }
    assert.equal(await page.locator("tr", { hasText: "node failed" }).count(), 1);
    assert.doesNotMatch(await page.locator("main").innerText(), /link-\d|node suspected/);
    assert.equal(await page.locator("tr", { hasText: /node joined\s*reed/ }).count(), 1);
    await page.locator("tr", { hasText: "node started" }).locator("a.mono").first().click();
    await shows(page, "node started", "tr:has([aria-current])");

    await go(page, "services/orders");
    await page.getByLabel("item").fill("teas");
    await page.getByLabel("count").fill("2");
    await page.getByLabel("size").selectOption("large");
    await press(page, "Call");
    await shows(page, '"2 large teas"');
    await inspect(page, "call");
    await go(page, "services/orders?method=track");
    await page.getByLabel("input").fill("1");
    await page.keyboard.press("Enter");
    await shows(page, /"packed"\s+"sent"/);

    const act = async (name: string, confirm: string, fill?: () => Promise<unknown>) => {
      await press(page, name);
      await fill?.();
      await press(page, confirm);
      await shows(page, name === "Remove" ? "Removed" : `${name} requested`, ".notice");
    };
    await go(page, "node/fern?tab=logs");
    await act("Log level", "Apply", () => page.locator("[name=level]").selectOption("debug"));
    await shows(page, "debug", ".figure");
    await act(
      "Load balancing",
      "Apply",
      () => page.getByLabel("Balancer").selectOption("round_robin"),
    );
    assert.equal(fern.get(services).explain("orders").balancer, "round_robin");
    await press(page, "Drain");
    await shows(page, "Drain fern?", "dialog");
    await inspect(page, "confirm");
    await page.keyboard.press("Escape");
    assert.equal(fern.ready, true);
    await act("Drain", "Drain node");
    await shows(page, "Received a request to drain");
    assert.equal(fern.ready, false);
    await go(page, "node/reed");
    await shows(page, "reed", "h1");
    for (const colorScheme of ["light", "dark"] as const) {
      await page.emulateMedia({ colorScheme });
      const fill = await page.evaluate<string>(
        `getComputedStyle([...document.querySelectorAll("button")]
          .find((it) => it.textContent === "Remove")).backgroundColor`,
      );
      const [red, green, blue] = fill.match(/\d+/g)!.map(Number);
      assert.ok(red > 3 * Math.max(green, blue), `Remove is ${fill} in the ${colorScheme} theme`);
    }
    await act("Remove", "Remove node", async () => {
      await shows(page, "It cannot be undone", "dialog");
      await inspect(page, "remove");
      await page.getByLabel("Type reed").fill("reed");
    });
    await page.keyboard.press("1");
    await shows(page, "left 1");
    assert.equal(await page.locator(".tile").count(), 5);
    assert.deepEqual(complaints, []);
    assert.deepEqual(requests.filter((url) => !url.startsWith(`${oak.adminAddress}/`)), []);

    await go(page, "node/moss");
    await act("Restart", "Restart node");
    await moss.closed;
    assert.equal(moss.restarting, true);
    await go(page, "timeline?node=moss&q=restart");
    await shows(page, "operator action", "tr");
  },
);

browserTest(
  "tabs share one stream, another site gets nothing, and a silent node is told of",
  async (browser) => {
    await using it = await lab(1);
    const { page, requests } = await visit(browser, `${it.address}/docs`);
    await shows(page, "mycnet dashboard");
    await inspect(page, "sign-in");
    await page.goto(
      `${it.address}/docs#code=${(await it.ask("POST /api/v1/session/code")).body.code}`,
    );
    await shows(page, "/api/v1/cluster/watch");
    const second = await page.context().newPage();
    await second.goto(it.address);
    await shows(second, "node-1", ".tile");
    const streams = () => requests.filter((url) => url.includes("/watch")).length;
    assert.equal(streams(), 1);

    // Another port is the same site, so the browser does send the cookie.
    await using other = Deno.serve(
      { hostname: "127.0.0.1", port: 0, onListen() {} },
      () => new Response("another"),
    );
    await page.goto(`http://127.0.0.1:${other.addr.port}`);
    const answer = page.waitForResponse(/leave$/);
    await page.evaluate(`{
    const form = Object.assign(document.createElement("form"), { method: "POST" });
    form.action = "${it.address}/api/v1/network/leave";
    document.body.appendChild(form).submit();
  }`);
    assert.equal((await answer).status(), 403);
    await waitFor("the second tab has taken the stream over", () => streams() === 2);
    await it.cluster.nodes[0].stop();
    await shows(second, "node-1 is not responding");
    await page.context().close();
  },
);

browserTest(
  "a reader finds the dead among a thousand nodes, and is offered no action",
  async (browser) => {
    await using it = await lab(1);
    await showCrowd(it.cluster.nodes[0], 1000);
    const { body } = await it.ask("POST /api/v1/session/code", undefined, { scope: "read" });
    const { page, complaints } = await visit(browser, `${it.address}/#code=${body.code}`);
    await shows(page, "4 nodes unhealthy");
    for (const [key, text] of [["2", "Show more"], ["1", "node-750"]]) {
      await page.keyboard.press(key);
      await shows(page, text, ".empty, .tile");
      if (pictures) await page.screenshot({ path: `${pictures}/thousand-${key}.png` });
      assert.ok(await page.locator("*").count() < 8000);
    }
    await go(page, "node/node-750");
    await shows(page, "Failing checks");
    assert.equal(await page.locator("main button").count(), 0);
    assert.deepEqual(complaints, []);
  },
);
