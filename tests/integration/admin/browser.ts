/** Drives the dashboard in a browser. */
import axe from "axe-core";
import assert from "node:assert/strict";
import type { Browser, Page } from "playwright-core";

/** The folder for screenshots, given as `-- --pictures <folder>`. */
export const pictures = Deno.args[0] === "--pictures" ? Deno.args[1] : undefined;

/** A page, what its browser complained of, and what it asked for. */
export async function visit(browser: Browser, address: string) {
  const viewport = { width: 1360, height: 860 };
  const context = await browser.newContext({ viewport, deviceScaleFactor: pictures ? 1.5 : 1 });
  context.setDefaultTimeout(120_000);
  const complaints: string[] = [], requests: string[] = [];
  context.on(
    "console",
    (it) => it.type() === "error" && complaints.push(`${it.text()} ${it.location().url}`),
  );
  context.on("weberror", (it) => complaints.push(`${it.error().stack}`));
  context.on("request", (it) => requests.push(it.url()));
  const page = await context.newPage();
  await page.goto(address);
  return { page, complaints, requests };
}

export const shows = (page: Page, text: string | RegExp, within = "main") =>
  page.locator(within).getByText(text).first().waitFor();
export const press = (page: Page, name: string) =>
  page.getByRole("button", { name, exact: true }).click();
export const go = (page: Page, path: string) => page.evaluate(`location.hash = "/${path}"`);

/** Light on a telephone and dark on a desk: nothing sticks out, and axe finds nothing serious. */
export async function inspect(page: Page, name: string): Promise<void> {
  if (!await page.evaluate("'axe' in globalThis")) await page.evaluate(axe.source);
  for (const [colorScheme, width] of [["light", 390], ["dark", 1360]] as const) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize({ width, height: 860 });
    if (pictures) await page.screenshot({ path: `${pictures}/${name}-${colorScheme}.png` });
    assert.equal(await page.evaluate("document.documentElement.scrollWidth"), width, name);
    // Nothing is redrawn during the check.
    const violations = await page.evaluate<axe.Result[]>(`(async () => {
      const hold = (event) => event.stopImmediatePropagation();
      addEventListener("draw", hold, true);
      const { violations } = await axe.run({ resultTypes: ["violations"] });
      removeEventListener("draw", hold, true);
      return violations;
    })()`);
    const grave = violations.filter(({ impact }) => impact === "serious" || impact === "critical");
    assert.deepEqual(
      grave.map(({ nodes: [it] }) => `${name}: ${it.html} ${it.failureSummary}`),
      [],
    );
  }
}
