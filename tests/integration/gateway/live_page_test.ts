/** A React page in Chromium, behind the manual's nginx and three real nodes. */
import { sessions } from "@mycnet/client";
import { exportJWK, generateKeyPair, SignJWT } from "jose";
import assert from "node:assert/strict";
import type { Page } from "playwright-core";
import { browserTest } from "../../harness/chromium.ts";
import { TestCluster } from "../../harness/cluster.ts";
import { mycnetAt } from "../../harness/cluster_cli.ts";
import { startNginx, withoutNginx } from "../../harness/nginx.ts";
import { freePort } from "../../harness/ports.ts";
import {
  type Child,
  nodeArguments,
  rootPath,
  startDeno,
  started,
  startMycnet,
} from "../../harness/processes.ts";
import { patienceMs, waitFor } from "../../harness/wait.ts";
import type { member, ticket } from "./live_page/app.ts";

const ids = ["a", "b", "c"];
const sources = `${import.meta.dirname}/live_page`;
const { publicKey, privateKey } = await generateKeyPair("ES256");
/** How long the gateway accepts an expired token. */
const clockSkewSeconds = 30;

function tokenOf(sub: string, seconds: number): Promise<string> {
  const exp = Math.ceil(Date.now() / 1000) + seconds - clockSkewSeconds;
  return new SignJWT({ sub, exp, iss: "id", aud: "desk" }).setProtectedHeader({ alg: "ES256" })
    .sign(privateKey);
}

async function startSite(stack: AsyncDisposableStack) {
  const cluster = stack.use(await TestCluster.create(ids.map((id) => ({ id, type: "sclerotia" }))));
  const port = freePort();
  const gateways = ids.map(() => `127.0.0.1:${freePort()}`);
  const gossip = ids.map(() => `127.0.0.1:${freePort()}`);
  const supervisors: Child[] = [];
  for (const [at, id] of ids.entries()) {
    const gateway = {
      bindAddress: gateways[at],
      services: ["desk", "ticket", "member"],
      origins: [`http://127.0.0.1:${port}`],
      proxies: 1,
      jwt: { issuer: "id", audience: "desk", keys: [await exportJWK(publicKey)] },
    };
    const swim = { bindAddress: gossip[at], join: gossip.slice(0, at) };
    const plugins = { "static": {}, swim, "public-gateway": gateway };
    await cluster.declare(id, [], { plugins });
    const args = [`${sources}/app.ts`, "--supervise", "--config", cluster.configPath(id)];
    supervisors.push(stack.use(startMycnet([...nodeArguments, ...args])));
    await started(supervisors[at]);
  }
  const edit = (site: string) =>
    site.replace("location /", `location /site/ { root ${cluster.folder}; } $&`);
  const { url } = stack.use(await startNginx(cluster.folder, gateways, { port, edit }));
  return { cluster, supervisors, url };
}

async function load(page: Page, url: string, folder: string): Promise<void> {
  const args = [
    "bundle",
    "--platform=browser",
    "--format=iife",
    `--output=${folder}/page.js`,
    `${sources}/page.js`,
  ];
  await using bundler = startDeno(args, { cwd: rootPath });
  assert.equal((await bundler.ended()).code, 0, bundler.stderr.join("\n"));
  await Deno.writeTextFile(`${folder}/index.html`, '<body><script src="page.js"></script>');
  await page.goto(`${url}/site/`);
}

async function allCaughtUp(cluster: TestCluster): Promise<void> {
  const hasCaughtUp = (status: string) =>
    /^status +healthy/m.test(status) && !status.includes("catching up");
  for (const id of ids) {
    await waitFor(`${id} to catch up`, () => mycnetAt(cluster, id, "status"), hasCaughtUp);
  }
}

/** Kills a supervisor's node, runs `meanwhile`, and then lets the supervisor replace it. */
async function crash(supervisor: Child, meanwhile: () => Promise<void>): Promise<void> {
  const starts = () => supervisor.stdout.filter((it) => it.includes('"event":"started"'));
  const before = starts();
  await supervisor.freeze();
  try {
    Deno.kill(
      JSON.parse(supervisor.stdout.findLast((it) => it.startsWith('{"pid":'))!).pid,
      "SIGKILL",
    );
    await meanwhile();
  } finally {
    supervisor.thaw();
  }
  await waitFor("the node to start again", () => starts().length > before.length);
}

browserTest(
  "a live list outlasts its token, a deploy and kill -9, but not its user",
  async (browser) => {
    await using stack = new AsyncDisposableStack();
    const { cluster, supervisors, url } = await startSite(stack);
    const asAdmin = { token: await tokenOf("admin", 3600), timeout: patienceMs, attempts: 100 };
    const page = stack.use(await browser.newPage());
    page.setDefaultTimeout(patienceMs);
    let tokenSeconds = 4;
    let sockets = 0;
    let hasLongToken = false;
    page.on("websocket", () => sockets++);
    await page.exposeFunction("issueToken", () => {
      hasLongToken = tokenSeconds > 4;
      return tokenOf("ada", tokenSeconds);
    });
    const shows = (text: string) => waitFor(text, () => page.textContent("p"), (it) => it === text);
    const keys: string[] = [];
    const assertLive = async () => {
      keys.push(`t${keys.length}`);
      await sessions<typeof ticket>(`${url}/services/ticket`, asAdmin)(keys.at(-1)!).assign(
        "jwt:ada",
      );
      await shows(`live: ${keys.join()}`);
    };
    await load(page, url, `${cluster.folder}/site`);
    await assertLive();

    tokenSeconds = 3600;
    await waitFor("the page to replace its expired token", () => hasLongToken);
    await assertLive();

    const socketsBeforeDeploy = sockets;
    assert.match(await mycnetAt(cluster, "a", "rolling-restart", "--delay", "200ms"), /^0 /);
    await assertLive();
    assert.ok(sockets > socketsBeforeDeploy);

    // Each node in turn, so that the page loses its gateway and its server.
    const socketsBeforeCrashes = sockets;
    for (const supervisor of supervisors) {
      await allCaughtUp(cluster);
      await crash(supervisor, assertLive);
    }
    assert.ok(sockets > socketsBeforeCrashes);

    await sessions<typeof member>(`${url}/services/member`, asAdmin)("jwt:ada").remove();
    await shows("failed: ");
    assert.equal(await page.getAttribute("p", "title"), "permission_denied");
  },
  { ignore: withoutNginx },
);
