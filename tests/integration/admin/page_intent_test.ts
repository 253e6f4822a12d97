// The dashboard acts once, on what the operator sees, with the values that were typed.
import assert from "node:assert/strict";
import type { Page } from "playwright-core";
import { z } from "zod";
import { defineQueue, defineService, serviceError } from "../../../mod.ts";
import { browserTest } from "../../harness/chromium.ts";
import { go, press, shows, visit } from "./browser.ts";
import { lab, serveOrders } from "./fixture.ts";
import { application } from "./operator.ts";

/** Presses Enter at a given time of the keyboard's clock, however slow the machine is. */
async function pressEnter(page: Page, atMs: number, autoRepeat = false): Promise<void> {
  const session = await page.context().newCDPSession(page);
  const key = { key: "Enter", text: "\r", windowsVirtualKeyCode: 13, timestamp: atMs / 1000 };
  await session.send("Input.dispatchKeyEvent", { type: "keyDown", autoRepeat, ...key });
  await session.detach();
}

/** Lets the next POST reach the node, and loses its answer. */
function loseAnswer(page: Page, url: RegExp) {
  return page.route(url, async (route) => {
    await route.fetch();
    await route.abort();
  }, { times: 1 });
}

browserTest("an action applies once, to the row that has the focus", async (browser) => {
  await using it = await application();
  await it.startRuns("run", 1);
  const page = await it.open(browser, "queues");
  const posts: string[] = [];
  page.on("request", (it) => it.method() === "POST" && posts.push(new URL(it.url()).pathname));
  /** Presses Enter, and once that has been answered, again as in a double press, and holds it. */
  const enterOften = async (answer: string, within: string) => {
    const startMs = Date.now();
    await pressEnter(page, startMs);
    await shows(page, answer, within);
    await pressEnter(page, startMs + 150);
    await pressEnter(page, startMs + 1000, true);
  };

  await page.getByRole("button", { name: "Pause" }).focus();
  await it.node.queue(defineQueue("alerts", { version: 1, input: z.string() })).add("");
  await shows(page, "alerts", "td");
  await enterOften("Paused the queue", ".notice");

  await go(page, "services/till?method=charge");
  await page.getByLabel("input").fill("tea");
  await enterOften("200 OK", "main");

  await go(page, "workflows?workflow=order&id=run0");
  await page.getByLabel("Signal name").fill("go");
  await enterOften("Sent the signal.", ".notice");
  await go(page, "queues");
  await shows(page, "alerts", "td");
  assert.deepEqual(posts, [
    "/api/v1/queues/mails/pause",
    "/services/till/charge",
    "/api/v1/workflows/order/signal",
  ]);
});

browserTest("a form delivers what was typed, once, also if an answer is lost", async (browser) => {
  await using it = await application();
  await it.startRuns("run", 1);
  const input = z.object({
    note: z.string().default("none"),
    size: z.enum(["small", "large"]).default("large"),
    count: z.number().default(1),
    extra: z.any().optional(),
  });
  const desk = defineService("desk", { version: 1, methods: { file: { input, output: z.int() } } });
  const filed: unknown[] = [];
  it.node.serve(desk, { file: (input) => filed.push(input) });

  const page = await it.open(browser, "workflows?workflow=order&id=run0");
  const signal = async (value: string, answer: string) => {
    await page.getByLabel("Signal name").fill("go");
    await page.getByLabel("Value (JSON)").fill(value);
    await press(page, "Send");
    await shows(page, answer, ".notice");
  };
  const signals = async () => (await it.run("run0").get()).signals;
  await loseAnswer(page, /\/signal/);
  await signal("1", "Failed to fetch");
  await signal("1", "Sent the signal.");
  assert.deepEqual(await signals(), ["go"]);
  await signal("9007199254740993", "$bigint");
  await signal("1", "Sent the signal.");
  assert.deepEqual(await signals(), ["go", "go"]);

  await go(page, "services/desk?method=file");
  await loseAnswer(page, /\/services\/desk/);
  await press(page, "Call");
  await shows(page, "Failed to fetch");
  await press(page, "Call");
  await shows(page, "200 OK");
  assert.deepEqual(filed, [{ note: "none", size: "large", count: 1 }]);
  await page.getByLabel("count").fill(".5");
  await press(page, "Call");
  await shows(page, /^2$/, "pre.answer");
  assert.deepEqual(filed[1], { note: "none", size: "large", count: 0.5 });
  await page.getByLabel("extra").fill("[\n9007199254740993]");
  await press(page, "Call");
  await shows(page, "$bigint", "pre.answer");

  await go(page, "services/desk?method=shred");
  await shows(page, "desk has no method shred");
  assert.equal(await page.locator("main form").count(), 0);

  // A cluster that cannot record idempotency keys is called without one.
  await using bare = await lab(1, {}, { plugins: { transactions: false } });
  serveOrders(bare.cluster.nodes[0]);
  const { body } = await bare.ask("POST /api/v1/session/code");
  const { page: other, requests } = await visit(browser, `${bare.address}/#code=${body.code}`);
  await shows(other, "node-1", ".tile");
  await go(other, "services/orders?method=place");
  await other.getByLabel("count").fill("2");
  await press(other, "Call");
  await shows(other, "200 OK");
  assert.equal(requests.filter((url) => url.endsWith("/orders/place")).length, 2);
});

browserTest("a call runs again after a declared error that asks for a retry", async (browser) => {
  await using it = await application();
  const desk = defineService("desk", {
    version: 1,
    methods: { file: { input: z.object({}), output: z.string() } },
    errors: { busy: z.object({}) },
    httpStatuses: { busy: 429 },
  });
  let calls = 0;
  it.node.serve(desk, {
    file() {
      if (++calls === 1) throw serviceError(desk, "busy", {});
      return "filed at last";
    },
  });
  const page = await it.open(browser, "services/desk?method=file");
  await press(page, "Call");
  await page.getByText("429").first().waitFor();
  await page.getByRole("button", { name: "Call", exact: true }).evaluate((it) => it.click());
  await page.getByText("filed at last").waitFor();
});
