// The admin endpoint under a prefix of an application's own server.
import { Hono } from "hono";
import { mount } from "hono/mount";
import assert from "node:assert/strict";
import { admin } from "../../../plugin.ts";
import { browserTest } from "../../harness/chromium.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { go, press, shows, visit } from "./browser.ts";
import { bearer, lab, serveOrders, token } from "./fixture.ts";

browserTest("the dashboard stays under the prefix at which it is mounted", async (browser) => {
  await using it = await lab(1);
  const [node] = it.cluster.nodes;
  await using _serving = serveOrders(node);
  const app = new Hono().all("/ops/*", mount(node.get(admin).fetch));
  await using server = Deno.serve({ hostname: "127.0.0.1", port: 0, onListen() {} }, app.fetch);
  const root = `http://127.0.0.1:${server.addr.port}/ops`;
  const { code } = (await it.ask("POST /api/v1/session/code")).body;
  const { page, complaints, requests } = await visit(browser, `${root}/#code=${code}`);
  await using _stopsFirst = node; // That ends the stream for which the server's shutdown waits.

  await shows(page, node.id);
  assert.ok(requests.some((url) => url.startsWith(`${root}/api/v1/cluster/watch`)));
  await go(page, "services/orders?method=track");
  await page.getByLabel("input").fill("7");
  await press(page, "Call");
  await shows(page, /packed/);

  await page.goto(`${root}/docs`);
  await page.getByText("/api/v1/cluster/watch", { exact: true }).click();
  await shows(page, `${root}/api/v1/cluster/watch`);
  await page.getByRole("link", { name: "openapi.json" }).click();
  await page.waitForURL(`${root}/openapi.json`);
  const { servers } = await (await page.request.get(page.url())).json();
  assert.equal(new URL(servers[0].url, page.url()).href, `${root}/`);
  assert.deepEqual(requests.filter((url) => !url.startsWith(`${root}/`)), []);
  assert.deepEqual(complaints.filter((line) => !line.includes("favicon.ico")), []);

  await page.goto(`${root}#/services`);
  await shows(page, "orders");
  assert.equal(page.url(), `${root}/#/services`);
});

clusterTest("a mounted endpoint follows a reload of the admin plugin", async () => {
  await using it = await lab(1);
  const [node] = it.cluster.nodes;
  const app = new Hono().all("/ops/*", mount(node.get(admin).fetch));
  const statusWith = async (token: string) =>
    (await app.request("/ops/openapi.json", { headers: bearer(token) })).status;
  assert.equal(await statusWith(token), 200);
  const rotated = `${token}-rotated`;
  await node.reconfigure({ plugins: { admin: { token: rotated } } });
  assert.deepEqual([await statusWith(token), await statusWith(rotated)], [401, 200]);
});
