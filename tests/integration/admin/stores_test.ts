import assert from "node:assert/strict";
import { z } from "zod";
import { views } from "../../../core/contracts/views.ts";
import { browserTest } from "../../harness/chromium.ts";
import { go, inspect, press, shows, visit } from "./browser.ts";
import { lab } from "./fixture.ts";

const name = "a/b %2F?<i>&é";
const odd = ["<img src=x>", "../a/b?c=d&e#f+%20", "語 🍄", "x".repeat(200)];
const secret = "<b>secret</b>";

browserTest("stores of both tiers are searched by prefix and paged", async (browser) => {
  await using it = await lab(1);
  const [node] = it.cluster.nodes;
  const numbered = Array.from({ length: 120 }, (_, i) => `user/${`${i}`.padStart(3, "0")}`);
  for (const tier of ["primary", "latent"] as const) {
    const store = node.store(name, z.string(), { tier });
    await Promise.all([...numbered, ...odd].map((key) => store.set(key, secret)));
  }
  const open = async (scope: string) => {
    const { body } = await it.ask("POST /api/v1/session/code", undefined, { scope });
    const visitor = await visit(browser, `${it.address}/#code=${body.code}`);
    await shows(visitor.page, "node-1", ".tile");
    return visitor;
  };
  const { page, complaints } = await open("operate");
  const lists = async (keys: string[]) => {
    const cells = page.locator("td:first-child");
    await cells.first().getByText(keys[0], { exact: true }).waitFor();
    await cells.last().getByText(keys.at(-1)!, { exact: true }).waitFor();
    assert.deepEqual(await cells.allTextContents(), keys);
  };
  for (const [tier, size] of [["Primary", "more than 100 keys"], ["Latent", "124 keys"]]) {
    await go(page, "stores");
    await shows(page, size);
    await page.locator(".card", { hasText: `${tier} tier` }).getByRole("link", { name }).click();
    await page.getByLabel("Key prefix").fill("user/");
    await lists(numbered.slice(0, 50));
    await press(page, "Next");
    await lists(numbered.slice(50, 100));
    await press(page, "Next");
    await lists(numbered.slice(100));
    assert.ok(await page.getByRole("button", { name: "Next" }).isDisabled());
    await press(page, "Previous");
    await lists(numbered.slice(50, 100));
    await page.reload();
    await lists(numbered.slice(50, 100));
    for (const key of odd) {
      await page.getByLabel("Key prefix").fill(key.slice(0, 18));
      await lists([key]);
      await press(page, key);
      await shows(page, key, "section:has(pre)");
      await shows(page, secret, "pre");
    }
    await inspect(page, "store");
    await page.getByLabel("Key prefix").fill("absent");
    await shows(page, "No keys start with this prefix.");
  }
  assert.equal(await page.locator("main :is(img, b, i)").count(), 0);
  assert.deepEqual(complaints, []);
  assert.deepEqual(await node.get(views).read(node.id, "store-counts"), {
    stores: [{ kind: "store", name, size: 100, hasMore: true }],
  });

  const reader = await open("read");
  await go(reader.page, `stores?${new URLSearchParams({ store: name, key: odd[0] })}`);
  await shows(reader.page, "Keys and values need the scope operate.");
  assert.equal(await reader.page.locator("td button, pre").count(), 0);
  assert.deepEqual(reader.requests.filter((url) => /\/records?\?/.test(url)), []);
  for (const page of ["logs", `node/${node.id}?tab=logs`]) {
    await go(reader.page, page);
    await shows(reader.page, "Logs need the scope operate.");
  }
  assert.deepEqual(reader.complaints, []);
});
