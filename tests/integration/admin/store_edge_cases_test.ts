import assert from "node:assert/strict";
import type { Browser } from "playwright-core";
import { z } from "zod";
import { browserTest } from "../../harness/chromium.ts";
import { go, press, shows, visit } from "./browser.ts";
import { lab } from "./fixture.ts";

/** Starts a node with a store of these entries, and opens the store in the dashboard. */
async function browse(browser: Browser, entries: [string, unknown][]) {
  await using stack = new AsyncDisposableStack();
  const it = stack.use(await lab(1));
  const store = it.cluster.nodes[0].store("s", z.unknown());
  await Promise.all(entries.map(([key, value]) => store.set(key, value)));
  const { code } = (await it.ask("POST /api/v1/session/code")).body;
  const { page } = await visit(browser, `${it.address}/#code=${code}`);
  await shows(page, "node-1", ".tile");
  await go(page, "stores?store=s");
  await page.locator("td").first().waitFor();
  return Object.assign(stack.move(), { store, page });
}

browserTest("keys that differ only in invisible characters look different", async (browser) => {
  const labels = new Map([
    ["a b", "a b"],
    ["a b ", '"a b "'],
    [" a b", '" a b"'],
    [" ", '" "'],
    ['"a b "', '"\\"a b \\""'],
    ["a\u00a0b", '"a\\u00a0b"'],
    ["a\u200b b", '"a\\u200b b"'],
    ["a\u202eb", '"a\\u202eb"'],
    ["a\u{e0041}", '"a\\udb40\\udc41"'],
    ["#a@b%fo+?//語", "#a@b%fo+?//語"],
  ]);
  await using it = await browse(browser, [...labels.keys()].map((key, i) => [key, `value ${i}`]));
  const cells = it.page.locator("td button");
  const shown = await cells.allTextContents();
  assert.deepEqual(shown.toSorted(), [...labels.values()].sort());
  for (const [i, label] of [...labels.values()].entries()) {
    await cells.nth(shown.indexOf(label)).click();
    await shows(it.page, `value ${i}`, "pre");
    assert.equal(await it.page.locator(".key").textContent(), label);
  }
});

browserTest("a value is shown with all its fields", async (browser) => {
  const value = { constructor: null, keys: ["a"], "a.b": { constructor: null }, empty: "" };
  await using it = await browse(browser, [["k", value]]);
  await press(it.page, "k");
  assert.deepEqual(JSON.parse((await it.page.locator("pre").textContent())!), value);
});

browserTest("a page whose keys were deleted does not call the store empty", async (browser) => {
  const keys = Array.from({ length: 51 }, (_, i) => `k${100 + i}`);
  await using it = await browse(browser, keys.map((key) => [key, 1]));
  await press(it.page, "Next");
  await shows(it.page, "k150", "td");
  await it.store.delete("k150");
  const note = it.page.locator(".empty", { hasText: /^No/ });
  assert.equal(await note.textContent(), "No more. Select First to see the earlier ones.");
  await press(it.page, "First");
  await shows(it.page, "k100", "td");
});
