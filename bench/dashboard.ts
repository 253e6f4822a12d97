/**
 * What the dashboard costs: its files, the time to its first picture, a node that is watched beside
 * one that is not, and a browser that shows a thousand nodes.
 *
 *     deno run -A bench/dashboard.ts [--seconds 10] [--json]
 *
 * Five processes with keys gossip and have nothing else to do; this file is their program too. Each
 * of the ten dashboards has a browser context, and so a stream, of its own. The thousand nodes are made
 * up behind a real survey and a real endpoint. It takes Chromium.
 */
import { gzipSync } from "node:zlib";
import type { Browser, Page } from "playwright-core";
import { files } from "../plugins/operations/admin/dashboard/files.ts";
import { executablePath } from "../tests/harness/chromium.ts";
import { unstableFlags } from "../tests/harness/processes.ts";
import { showCrowd } from "../tests/integration/admin/fake_cluster.ts";
import { bearer } from "../tests/integration/admin/fixture.ts";
import { makeCluster } from "./lib/cluster.ts";
import { cpuOf, cpuUs } from "./lib/cpu.ts";
import { delay } from "./lib/delay.ts";
import { type BenchNode, startNode } from "./lib/nodes.ts";
import type { BenchOptions } from "./lib/options.ts";
import { Program, programArgument, serveCommands } from "./lib/program.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";

type Ready = { readonly admin: string; readonly address: string; readonly pid: number };
type Rows = [what: string, value: number][];

/** Notes when the first tile is drawn, and how long each piece of news takes until it is painted. */
const probe = `globalThis.took = [];
  const listen = EventSource.prototype.addEventListener;
  let readMs = 0;
  EventSource.prototype.addEventListener = function (name, handler) {
    listen.call(this, name, (event) => {
      const began = performance.now();
      handler(event);
      readMs = performance.now() - began;
    });
  };
  addEventListener("draw", () => {
    const began = performance.now();
    setTimeout(() => {
      took.push(readMs + performance.now() - began);
      if (document.querySelector(".tile")) globalThis.shownMs ??= performance.now();
    });
  });`;

async function open(browser: Browser, admin: string, token: string): Promise<Page> {
  const asked = await fetch(`${admin}/api/v1/session/code`, {
    method: "POST",
    headers: bearer(token),
  });
  const page = await browser.newPage();
  await page.addInitScript(probe);
  await page.goto(`${admin}/#code=${(await asked.json()).code}`);
  while (!await page.evaluate("globalThis.shownMs")) await delay(50);
  return page;
}

async function inBrowser(seconds: number): Promise<Rows> {
  await using stack = new AsyncDisposableStack();
  const cast = ["a", "b", "c", "d", "e"].map((id) => ({ id, type: "sclerotia" as const }));
  const { stateDir } = stack.use(await makeCluster(cast));
  const nodes: Program<Ready>[] = [];
  for (const it of cast) {
    const node: BenchNode = {
      ...it,
      transport: "tls",
      stateDir,
      admin: true,
      gossip: true,
      seed: nodes[0]?.ready.address,
    };
    nodes.push(
      stack.use(await Program.start<Ready>(new URL(import.meta.url), node, unstableFlags)),
    );
  }
  const token = (await Deno.readTextFile(`${stateDir}/nodes/a/admin.token`)).trim();
  const browser = stack.use(
    await (await import("playwright-core")).chromium.launch({ executablePath }),
  );
  const rows: Rows = [];
  const pages: Page[] = [];
  while (pages.length < 10) pages.push(await open(browser, nodes[0].ready.admin, token));
  const over = async (code: string) =>
    median(await Promise.all(pages.map((it) => it.evaluate<number>(code))));

  const paint = "performance.getEntriesByName('first-contentful-paint')[0].startTime";
  rows.push(["ms to the first paint", await over(paint)], [
    "ms until nodes are shown",
    await over("shownMs"),
  ]);
  const at = (address: string) => async () => {
    for (const page of pages) await page.goto(address);
    await delay(1000);
    const { us } = await cpuOf(nodes, () => delay(seconds * 1000));
    return us.map((it) => it / seconds / 1e4);
  };
  const sides = await alternate(3, { none: at("about:blank"), ten: at(nodes[0].ready.admin) });
  for (const [open, rounds] of Object.entries(sides)) {
    rows.push([`% of a core, ${open} open`, median(rounds.map(([watched]) => watched))]);
    rows.push(["  each other node", median(rounds.flatMap((it) => it.slice(1)))]);
  }
  for (const page of pages) await page.close();

  const page = await open(browser, nodes[0].ready.admin, token);
  for (const [i, signal] of [[4, "SIGSTOP"], [3, "SIGKILL"]] as const) {
    const beganMs = performance.now();
    Deno.kill(nodes[i].ready.pid, signal);
    const red = page.locator(`.tile.unhealthy[href$="/${cast[i].id}"]`);
    while (await red.count() === 0) await delay(20);
    rows.push([`ms from ${signal} to red`, performance.now() - beganMs]);
    if (signal === "SIGSTOP") Deno.kill(nodes[i].ready.pid, "SIGCONT");
  }
  await nodes[0].ask("crowd");
  await page.reload();
  for (const name of ["overview", "map"]) {
    await page.evaluate(`location.hash = "/${name}"`);
    await delay(2000);
    await page.evaluate("took.length = 0");
    await delay(Math.max(2, seconds) * 1000);
    const took = await page.evaluate<number[]>("took");
    rows.push([`ms an update of 1,000 nodes, ${name}`, median(took)], [
      "  the longest",
      Math.max(...took),
    ]);
  }
  return rows;
}

/** Measures the dashboard. */
export async function benchDashboard({ seconds }: BenchOptions): Promise<Report> {
  const all = new TextEncoder().encode([...files.values()].join(""));
  const rows: Rows = [["KiB of files", all.length / 1024], [
    "  gzipped",
    gzipSync(all).length / 1024,
  ]];
  if (executablePath !== undefined) rows.push(...await inBrowser(seconds));
  return {
    bench: "dashboard",
    what: executablePath
      ? "the dashboard of five idle nodes, in Chromium"
      : "no Chromium: sizes alone",
    columns: [{ key: "what", title: "what" }, { key: "value", title: "measured" }],
    rows: rows.map(([what, value]) => ({ what, value })),
  };
}

if (import.meta.main) {
  if (Deno.args[0]?.startsWith("{")) {
    await using node = await startNode(programArgument<BenchNode>());
    const ready = { admin: node.adminAddress, address: node.addresses[0], pid: Deno.pid };
    await serveCommands(ready, { cpu: cpuUs, crowd: () => showCrowd(node, 1000) });
  } else await runBenches([benchDashboard], { takesMinutes: 3, defaults: { seconds: 10 } });
}
