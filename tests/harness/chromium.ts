/** Tests in the system's Chromium. */
import { existsSync } from "node:fs";
import type { Browser } from "playwright-core";

/** Where it is, if anywhere. */
export const executablePath = Deno.env.get("PATH")?.split(":").map((it) => `${it}/chromium`).find(
  existsSync,
);

/** A test with a browser of its own. It is left out where there is none. */
export function browserTest(
  name: string,
  fn: (browser: Browser) => Promise<void>,
  { ignore = false } = {},
): void {
  Deno.test({
    name,
    ignore: ignore ||
      executablePath === undefined && Deno.env.get("MYCNET_REQUIRE_SERVERS") !== "1",
    // Playwright's pipes and timers outlast its `close`.
    sanitizeOps: false,
    sanitizeResources: false,
    async fn() {
      if (executablePath === undefined) throw new Error("no browser: apt-get install chromium");
      const { chromium } = await import("playwright-core");
      await using browser = await chromium.launch({ executablePath });
      await fn(browser);
    },
  });
}
