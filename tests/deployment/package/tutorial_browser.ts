/**
 * Opens the URL of its argument in Chromium, and prints the page's list items as JSON whenever they
 * change. It is a program of its own, so that it can run in the tutorial's network namespace.
 */
import { chromium } from "playwright-core";
import { executablePath } from "../../harness/chromium.ts";

await using browser = await chromium.launch({ executablePath });
const page = await browser.newPage();
await page.exposeFunction("report", (items: string[]) => console.log(JSON.stringify(items)));
await page.addInitScript(`
  new MutationObserver(() => {
    report(Array.from(document.querySelectorAll("li"), (item) => item.textContent));
  }).observe(document, { childList: true, subtree: true });
`);
await page.goto(Deno.args[0]);
await Deno.stdin.readable.pipeTo(new WritableStream());
