// What an operator opens comes into view, and what a page does not find is not there.
import assert from "node:assert/strict";
import type { Locator, Page } from "playwright-core";
import { z } from "zod";
import { defineQueue, defineService, defineSession } from "../../../mod.ts";
import { browserTest } from "../../harness/chromium.ts";
import { waitFor } from "../../harness/wait.ts";
import { go, inspect, press, shows } from "./browser.ts";
import { application } from "./operator.ts";

const ticket = defineSession("ticket", {
  version: 1,
  state: z.object({ city: z.string() }),
  indexes: { byCity: { on: ["city"] } },
  methods: { move: { input: z.string(), output: z.string() } },
});

const cardOf = (page: Page, name: string) =>
  page.locator(".card", { has: page.getByRole("heading", { name, exact: true }) });

function waitUntilShownWithFocus(card: Locator) {
  const read = () =>
    card.evaluate((it) => ({
      top: it.getBoundingClientRect().top,
      hasFocus: it.contains(document.activeElement),
    }));
  return waitFor("the card", read, ({ top, hasFocus }) => hasFocus && top > -1 && top < 500);
}

browserTest("what is opened or closed takes the view and the focus along", async (browser) => {
  await using it = await application();
  it.node.host(ticket, {
    create: () => ({ city: "" }),
    move: (city, { state }) => state.city = city,
  });
  await Promise.all(
    Array.from({ length: 55 }, (_, i) => it.node.session(ticket, `t${i + 10}`).move("Oslo")),
  );
  await it.failJobs("job", 2);
  it.node.cron("sweep", "* * * * * *", () => Promise.reject(new Error("the broom broke")));
  const page = await it.open(browser, "sessions?type=ticket");
  await page.setViewportSize({ width: 900, height: 700 });
  await shows(page, /^ready$/);
  await press(page, "Query byCity");
  await page.getByLabel("city", { exact: true }).fill("Oslo");
  await press(page, "Find");
  const rows = cardOf(page, "Query of byCity").locator("td button");
  for (let times = 0; times < 2; times++) {
    await rows.nth(45).click();
    await shows(page, "Oslo", "pre");
    await waitUntilShownWithFocus(cardOf(page, "Session"));
  }

  const list = cardOf(page, "Sessions of ticket");
  await list.getByRole("button", { name: "Next" }).click();
  await list.getByText("t64").waitFor();
  const filtered = page.waitForRequest(/timers=late/);
  await press(page, "Due or failing timers");
  assert.equal(new URL((await filtered).url()).searchParams.get("after"), "");

  await go(page, "queues?queue=mails&state=failed");
  await press(page, "Delete many");
  await press(page, "Delete 2 jobs");
  await shows(page, "done with 2 jobs", ".notice");
  assert.equal(await page.evaluate("document.activeElement.textContent"), "Delete many");

  await go(page, "coordination");
  await page.locator("summary").press("Enter");
  await shows(page, /on node-1: the broom broke/, "details");
  await inspect(page, "cron-runs");
});

browserTest("a search covers what the page shows as selected", async (browser) => {
  await using it = await application(2);
  await it.failJobs("job", 1);
  await it.node.queue(defineQueue("alerts", { version: 1, input: z.string() })).add("");
  const line = `Lost node-2 in ${"a very long way ".repeat(20)}`.trim();
  const diary = defineService("diary", {
    version: 1,
    methods: { note: { input: z.void(), output: z.void() } },
  });
  it.node.serve(diary, { note: (_, { log }) => log.warn(line) });
  await it.node.client(diary).note();

  const page = await it.open(browser, "queues?queue=mails&state=completed");
  await page.getByLabel("Find a job by id").fill("job0");
  await press(page, "Find");
  assert.match(page.url(), /queue=mails/);

  await go(page, "logs");
  await page.getByRole("searchbox").fill(`warn\t${line}`);
  await page.waitForResponse(/search=warn/);
  await page.locator("tbody tr:only-child", { hasText: "Lost node-2" }).waitFor();
  await page.getByLabel("Node", { exact: true }).selectOption("node-2");
  await shows(page, "No matching lines.");

  await go(page, "plugins");
  await shows(page, "node-1 ·", "th");
  await page.getByLabel("Node", { exact: true }).selectOption("node-2");
  await page.locator("th", { hasText: "node-1 ·" }).waitFor({ state: "detached" });
  await shows(page, "node-2 ·", "th");
});

browserTest("the log search finds a whole pasted row", async (browser) => {
  await using it = await application();
  it.node.log.warn("Payment was declined");
  const page = await it.open(browser, "logs");
  const row = await page.locator("tbody tr", { hasText: "Payment was declined" }).innerText();
  const answer = page.waitForResponse(/search=/);
  await page.getByRole("searchbox").fill(row.replaceAll("\n", " "));
  assert.match(await (await answer).text(), /Payment was declined/);
});
