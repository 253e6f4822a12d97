import assert from "node:assert/strict";
import { type Views, views } from "../../../core/contracts/views.ts";
import { MycnetError } from "../../../core/kernel/errors.ts";
import type { ClusterHistory } from "../../../plugins/operations/admin/history.ts";
import type { NodeHistory } from "../../../plugins/operations/admin/views/sampler.ts";
import { browserTest } from "../../harness/chromium.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { go, inspect, shows, visit } from "./browser.ts";
import { bearer, lab, orders, seen, serveOrders } from "./fixture.ts";

clusterTest("nodes record their calls unwatched, and a read token gets the history", async () => {
  await using it = await lab(2);
  const [a, b] = it.cluster.nodes;
  const client = await it.cluster.add({ log() {}, node: { id: "client", type: "hyphae" } });
  await using _serving = serveOrders(b);
  let history: ClusterHistory | undefined;
  const hasCalls = () => history?.nodes.find(({ id }) => id === b.id)?.callRate.some(Boolean);
  for await (const _ of a.get(views).watch(AbortSignal.timeout(120_000))) {
    await a.client(orders).place({ item: "tea", count: 1, size: "small" });
    history = (await it.ask("/api/v1/cluster/history", bearer(it.viewer))).body;
    if (hasCalls()) break;
  }
  assert.ok(hasCalls());
  assert.deepEqual(history!.methods.map(({ name }) => name), ["orders/place"]);
  assert.ok(history!.total.byteRate.some(Boolean));
  await seen(a, ({ nodes }) => nodes.filter((node) => node.own).length === 2);
  const one: ClusterHistory = (await it.ask(`/api/v1/cluster/history?node=${b.id}`)).body;
  assert.deepEqual(one.nodes.map(({ id }) => id), [b.id]);
  assert.equal((await it.ask("/api/v1/cluster/history", {})).status, 401);
  await assert.rejects(client.get(views).read("client", "history"), { code: "not_found" });
});

/** 70 calls/s until 11 minutes before `at`, a gap, and 30 calls/s in the last 5 minutes. */
function recording(at: number): NodeHistory {
  const sample = (fromMinutes: number, toMinutes: number, callRate: number) => ({
    from: at - fromMinutes * 60_000,
    to: at - toMinutes * 60_000,
    callRate,
    errorRate: 0,
    byteRate: callRate * 1000,
    cpu: 0.25,
    p99Ms: 4,
    methods: [],
  });
  return { at: Date.now(), samples: [sample(20, 11, 70), sample(5, 0, 30)] };
}

browserTest("charts show recorded history with axes, gaps and a cursor", async (browser) => {
  await using it = await lab(2);
  const [node] = it.cluster.nodes;
  const startedAt = Date.now();
  const real = node.get(views).read;
  // node-2 has no history to give.
  const read: Views["read"] = (id, view) =>
    view !== "history"
      ? real(id, view)
      : id === node.id
      ? Promise.resolve(recording(startedAt))
      : Promise.reject(new MycnetError("not_found", "no such view"));
  Object.assign(node.get(views), { read });
  await seen(node, ({ nodes }) => nodes.filter(({ own }) => own).length === 2);
  const { code } = (await it.ask("POST /api/v1/session/code")).body;
  const { page, complaints } = await visit(browser, `${it.address}/#code=${code}`);
  const chart = page.locator(".chart").first();
  const plot = page.getByRole("slider", { name: "Calls, last 15 minutes" });
  const reads = (text: RegExp) => chart.locator(".reading", { hasText: text }).waitFor();

  await shows(page, "No recorded history from node-2");
  await page.reload();
  await shows(page, "80/s", ".value-axis");
  assert.deepEqual(await chart.locator(".value-axis span").allTextContents(), [
    "80/s",
    "40/s",
    "0/s",
  ]);
  assert.match((await chart.locator(".time-axis").textContent())!, /^(\d\d:\d[05]){3}$/);
  assert.ok((await chart.locator(".line").getAttribute("d"))!.match(/M/g)!.length >= 2);

  const { width } = (await plot.boundingBox())!;
  await plot.hover({ position: { x: width * 0.3, y: 20 } });
  await reads(/^\d\d:\d\d:\d\d · no data$/);
  await plot.hover({ position: { x: width * 0.7, y: 20 } });
  await reads(/ · 30\/s · 1 node$/);
  await page.mouse.move(0, 0);
  await plot.focus();
  await page.keyboard.press("Home");
  await reads(/ · 70\/s/);
  assert.match((await plot.getAttribute("aria-valuetext"))!, /70\/s/);
  for (let minute = 0; minute < 11; minute++) await page.keyboard.press("PageUp");
  await reads(/ · 30\/s/);
  await inspect(page, "charts");

  await go(page, "node/node-1");
  await shows(page, "CPU (100% is one core)");
  await page.getByRole("slider", { name: "CPU" }).press("Home");
  await shows(page, /25%/, ".reading");
  // Without recorded history, a node still has what the page has seen.
  await go(page, "node/node-2");
  await shows(page, "No recorded history from node-2");
  await page.locator('.chart .line[d^="M"]').first().waitFor({ state: "attached" });
  assert.deepEqual(complaints, []);
});
