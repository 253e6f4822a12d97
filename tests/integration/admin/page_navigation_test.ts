// An operator finds things in the dashboard, on a phone and with a keyboard.
import assert from "node:assert/strict";
import { browserTest } from "../../harness/chromium.ts";
import { go, inspect, press, shows } from "./browser.ts";
import { application } from "./operator.ts";

browserTest("a selected job comes into view on a phone, and keeps the focus", async (browser) => {
  await using it = await application();
  await it.failJobs("job", 40);
  const page = await it.open(browser, "queues");
  await page.setViewportSize({ width: 390, height: 700 });
  const failed = page.getByRole("link", { name: "40", exact: true });
  const { x, width } = (await failed.boundingBox())!;
  assert.ok(x + width <= 390);
  await failed.click();
  await press(page, "job30");
  await shows(page, '"failed"', "pre");
  const card = page.locator(".card", { has: page.getByRole("heading", { name: /^Job$/ }) });
  const { y } = (await card.boundingBox())!;
  assert.ok(y > -1 && y < 350, `the card is at ${y}`);

  const hiddenWidths = await page.locator(".scroll")
    .evaluateAll((all) => all.map((it) => it.scrollWidth - it.clientWidth));
  assert.equal(Math.max(...hiddenWidths), 0);

  await page.keyboard.press("Tab");
  assert.equal(await page.evaluate("document.activeElement.textContent"), "Retry");
  await page.keyboard.press("Enter");
  await shows(page, '"completed"', "pre");
  assert.ok(await card.evaluate((it) => it.contains(document.activeElement)));
});

browserTest("jobs, runs, methods and sessions are reached by their names", async (browser) => {
  await using it = await application();
  await it.failJobs("job", 1);
  await it.startRuns("run", 1);
  const page = await it.open(browser, "queues");
  await page.getByLabel("Find a job by id").fill("job0");
  await press(page, "Find");
  await shows(page, '"failed"', "pre");
  await shows(page, "All times are in UTC.");

  await go(page, "workflows");
  await page.getByLabel("Find a run by id").fill("run0");
  await press(page, "Find");
  await shows(page, "reserve");

  await go(page, "services?q=refund");
  await shows(page, "till", "h2");
  assert.equal(await page.getByRole("heading", { name: "account" }).count(), 0);

  await go(page, "services/account?method=write");
  await page.getByLabel("Session key").fill("ada/1");
  await page.getByLabel("input").fill("hello");
  await press(page, "Call");
  await shows(page, "200 OK");
  const { body } = await it.ask("/api/v1/sessions/account/keys");
  assert.deepEqual(body.sessions.map((it) => it.key), ["ada/1"]);

  const reader = await it.open(browser, "queues", "read");
  await shows(reader, /This session is read-only.*mycnet dashboard/);
  await inspect(reader, "read-only");
});
