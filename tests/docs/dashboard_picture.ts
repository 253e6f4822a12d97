/**
 * Renews the README's picture: the dashboard of `mycnet demo --keep` while a server is down.
 *
 * deno run -A tests/docs/dashboard_picture.ts
 */
import { setTimeout as sleep } from "node:timers/promises";
import { chromium } from "playwright-core";
import { executablePath } from "../harness/chromium.ts";
import { rootPath, startMycnet } from "../harness/processes.ts";

const chartsFillMs = 60_000;

if (executablePath === undefined) throw new Error("no browser: apt-get install chromium");
await using browser = await chromium.launch({ executablePath });
await using demo = startMycnet(["demo", "--keep"]);
try {
  const address = await demo.line("the dashboard", (line) => /^dashboard: (\S+)/.exec(line)?.[1]);
  const viewport = { width: 1500, height: 860 };
  const page = await browser.newPage({ viewport, colorScheme: "dark" });
  await page.goto(address);
  await sleep(chartsFillMs);
  await page.locator(".tile.unhealthy").first().waitFor({ timeout: 60_000 });
  await page.screenshot({ path: `${rootPath}docs/pictures/demo.png` });
} finally {
  demo.signal("SIGINT"); // The demo stops its own nodes.
  await demo.ended();
}
