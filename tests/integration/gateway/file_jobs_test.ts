/** The example `file_jobs` in Chromium, behind the manual's nginx and three real nodes. */
import { parse as parseJsonc } from "jsonc-parser";
import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { randomBytes } from "node:crypto";
import { gunzipSync } from "node:zlib";
import type { Page } from "playwright-core";
import { browserTest } from "../../harness/chromium.ts";
import { mycnetAt } from "../../harness/cluster_cli.ts";
import { withoutNginx } from "../../harness/nginx.ts";
import { rootPath, startDeno } from "../../harness/processes.ts";
import { patienceMs, waitFor } from "../../harness/wait.ts";
import { allCaughtUp, crash, startSite } from "./site.ts";

const folder = `${rootPath}examples/file_jobs`;
/** Above the default limits of nginx and of the gateway. */
const buffer = randomBytes(3 * 1024 * 1024);

async function bundlePage(output: string): Promise<void> {
  const args = ["bundle", "--platform=browser", "--output", output, "page.ts"];
  await using bundler = startDeno(args, { cwd: folder });
  assert.equal((await bundler.ended()).code, 0, bundler.stderr.join("\n"));
}

function shows(page: Page, text: RegExp): Promise<unknown> {
  return waitFor(`${text}`, () => page.textContent("p"), (it) => text.test(it));
}

async function assertDownloads(page: Page): Promise<void> {
  await shows(page, /^completed$/);
  const [download] = await Promise.all([page.waitForEvent("download"), page.click("a")]);
  assert.equal(download.suggestedFilename(), "größe.bin.gz");
  const unpacked = gunzipSync(await Deno.readFile(await download.path()));
  assert.ok(Buffer.from(unpacked).equals(buffer));
}

async function assertPrivate(owner: Page, other: Page, url: string): Promise<void> {
  await other.goto(owner.url());
  await shows(other, /may not call compress\/watch/);
  const link = await owner.getAttribute("a", "href");
  assert.equal((await other.goto(url + link)).status(), 403);
  assert.equal((await fetch(url + link)).status, 401);
}

Deno.test("the example is under 200 lines", () => {
  const texts = Array.from(Deno.readDirSync(folder)).filter((it) => it.isFile)
    .map(({ name }) => Deno.readTextFileSync(`${folder}/${name}`));
  assert.ok(texts.join("").split("\n").length < 200);
});

browserTest(
  "a file's job is followed through a deploy, a spell offline and kill -9, by its user only",
  async (browser) => {
    await using stack = new AsyncDisposableStack();
    const { plugins } = parseJsonc(Deno.readTextFileSync(`${folder}/mycnet.jsonc`)).mycnet;
    const site = await startSite(stack, `${folder}/app.ts`, plugins["public-gateway"]);
    const { cluster, supervisors, url } = site;
    await bundlePage(`${cluster.folder}/site/page.js`);
    const page = stack.use(await browser.newPage());
    const other = stack.use(await browser.newPage());
    page.setDefaultTimeout(patienceMs);
    let sockets = 0;
    page.on("websocket", () => sockets++);
    const run = async (...args: string[]) =>
      assert.match(await mycnetAt(cluster, "a", ...args), /^0 /);
    const upload = () => page.setInputFiles("input", { name: "größe.bin", mimeType: "", buffer });
    /** The queue is paused, so the page is following a job when the event strikes. */
    const through = async (event: () => Promise<unknown>) => {
      await run("queues", "pause", "compress");
      await upload();
      await shows(page, /^waiting$/);
      await event();
      await allCaughtUp(cluster);
      await run("queues", "resume", "compress");
      await assertDownloads(page);
    };
    await allCaughtUp(cluster);
    await page.goto(url);
    await upload();
    await assertDownloads(page);
    await assertPrivate(page, other, url);

    await through(() => run("rolling-restart", "--delay", "200ms"));

    // Chromium keeps an open WebSocket while it is offline, so nginx has to drop that.
    await through(async () => {
      const failed = page.waitForEvent("requestfailed");
      await page.context().setOffline(true);
      await site.dropConnections();
      await failed;
      await page.context().setOffline(false);
    });

    // Each node in turn, so that the page loses its gateway and its server.
    await through(async () => {
      const before = sockets;
      for (const supervisor of supervisors) {
        await allCaughtUp(cluster);
        await crash(supervisor, async () => {});
      }
      await waitFor("a new socket", () => sockets > before);
    });
  },
  { ignore: withoutNginx },
);
