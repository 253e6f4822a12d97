// The dashboard says what has happened to a sign-in or a request, and loses nothing by it.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineService } from "../../../mod.ts";
import { browserTest } from "../../harness/chromium.ts";
import { go, press, shows } from "./browser.ts";
import { seen } from "./fixture.ts";
import { application } from "./operator.ts";

browserTest("a sign-in URL says what it has done to the session", async (browser) => {
  await using it = await application();
  const page = await it.open(browser, "node/node-1");
  await press(page, "Drain");
  await shows(page, "Only a restart ends a drain", "dialog");
  const [{ name, value }] = await page.context().cookies();
  const firstSession = async () =>
    (await it.ask("/api/v1/cluster", { cookie: `${name}=${value}` })).status;

  await page.goto(`${it.address}/#code=used`);
  await shows(page, /already been used.*still signed in.*operate/s);
  assert.equal(await firstSession(), 200);

  const { body } = await it.ask("POST /api/v1/session/code", undefined, { scope: "read" });
  const second = await page.context().newPage();
  await second.goto(`${it.address}/#code=${body.code}`);
  await shows(second, /scope read.*has ended/, ".notice");
  assert.equal(await firstSession(), 401);
  await page.bringToFront();
  await shows(page, "This session is read-only");
});

browserTest("a failed request or a reload loses nothing", async (browser) => {
  await using it = await application();
  const sink = defineService("sink", {
    version: 1,
    methods: { flush: { input: z.boolean(), output: z.void() } },
  });
  it.node.serve(sink, { flush: (works) => works ? undefined : Promise.reject(new Error("no")) });
  const page = await it.open(browser, "services/till?method=charge");
  await page.getByLabel("input").fill("half typed");
  await page.route(/\/nodes\/node-1\//, (route) => route.abort());
  await shows(page, "Failed to fetch");
  assert.equal(await page.locator("main input").count(), 1);
  await page.unrouteAll();
  await page.getByText("Failed to fetch").first().waitFor({ state: "detached" });
  assert.equal(await page.getByLabel("input").inputValue(), "half typed");

  const failing = page.locator("tr", { hasText: "flush" }).locator("td:last-child .unhealthy");
  await it.node.client(sink).flush(true);
  await assert.rejects(it.node.client(sink).flush(false));
  await seen(it.node, ({ nodes }) => nodes[0].own?.methods.some((it) => it.method === "flush"));
  await seen(it.node, ({ nodes }) => nodes[0].own?.methods.every((it) => it.errorRate === 0));
  await go(page, "services");
  await page.route(/\/api\/v1\/session$/, (route) => route.abort());
  await page.reload();
  await shows(page, "Failed to fetch");
  await page.unrouteAll();
  await failing.waitFor();
});
