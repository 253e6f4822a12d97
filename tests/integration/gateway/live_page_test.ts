/** A React page in Chromium, behind the manual's nginx and three real nodes. */
import { sessions } from "@mycnet/client";
import { exportJWK, generateKeyPair, SignJWT } from "jose";
import assert from "node:assert/strict";
import type { Page } from "playwright-core";
import { browserTest } from "../../harness/chromium.ts";
import { mycnetAt } from "../../harness/cluster_cli.ts";
import { withoutNginx } from "../../harness/nginx.ts";
import { rootPath, startDeno } from "../../harness/processes.ts";
import { patienceMs, waitFor } from "../../harness/wait.ts";
import type { member, ticket } from "./live_page/app.ts";
import { allCaughtUp, crash, startSite } from "./site.ts";

const sources = `${import.meta.dirname}/live_page`;
const { publicKey, privateKey } = await generateKeyPair("ES256");
/** How long the gateway accepts an expired token. */
const clockSkewSeconds = 30;

function tokenOf(sub: string, seconds: number): Promise<string> {
  const exp = Math.ceil(Date.now() / 1000) + seconds - clockSkewSeconds;
  return new SignJWT({ sub, exp, iss: "id", aud: "desk" }).setProtectedHeader({ alg: "ES256" })
    .sign(privateKey);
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

browserTest(
  "a live list outlasts its token, a deploy and kill -9, but not its user",
  async (browser) => {
    await using stack = new AsyncDisposableStack();
    const { cluster, supervisors, url } = await startSite(stack, `${sources}/app.ts`, {
      services: ["desk", "ticket", "member"],
      jwt: { issuer: "id", audience: "desk", keys: [await exportJWK(publicKey)] },
    });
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
