/** The client's WebSocket in Chromium. */
import assert from "node:assert/strict";
import type { Browser, Page } from "playwright-core";
import { browserTest } from "../../harness/chromium.ts";
import { startNginx, withoutNginx } from "../../harness/nginx.ts";
import { freePort } from "../../harness/ports.ts";
import { rootPath, startDeno, tempFolder } from "../../harness/processes.ts";
import { patienceMs } from "../../harness/wait.ts";
import { openShop, token } from "./shop.ts";

/** Opens an empty page at `origin` that has the client as `mycnet`, and records its traffic. */
async function pageWithClient(browser: Browser, origin: string) {
  const args = ["bundle", "--platform=browser", "client/mod.ts"];
  await using bundler = startDeno(args, { cwd: rootPath });
  assert.equal((await bundler.ended()).code, 0, bundler.stderr.join("\n"));
  const page: Page = await browser.newPage({ ignoreHTTPSErrors: true });
  page.setDefaultTimeout(patienceMs);
  await page.goto(`${origin}/page.js`);
  const script = JSON.stringify(bundler.stdout.join("\n"));
  await page.evaluate(
    `import(URL.createObjectURL(new Blob([${script}], { type: "text/javascript" })))
    .then((it) => void (globalThis.mycnet = it))`,
  );
  const sockets: { isClosed(): boolean; url(): string }[] = [];
  const eventStreams: string[] = [];
  page.on("websocket", (it) => sockets.push(it));
  page.on("response", (it) => {
    if (it.headers()["content-type"] === "text/event-stream") eventStreams.push(it.url());
  });
  return { page, sockets, eventStreams };
}

browserTest("200 subscriptions share a socket, and miss nothing in a kill -9", async (browser) => {
  await using folder = await tempFolder();
  await using example = startDeno(["run", "-A", `${rootPath}examples/chat/main.ts`], {
    cwd: folder.path,
    env: { TMPDIR: folder.path },
  });
  const origin = await example.line("its address", (it) => /^open (\S+)/.exec(it)?.[1]);
  const pids = example.stdout.flatMap((it) => /^started \w+;.* (\d+)$/.exec(it)?.[1] ?? []);
  const gateways = (await (await fetch(origin)).text()).match(/http:\/\/127\.0\.0\.1:\d+/g)!;
  const { page, sockets, eventStreams } = await pageWithClient(browser, origin);
  await page.evaluate(`{
    const urls = ${JSON.stringify(gateways.map((it) => `${it}/services/room`))};
    const room = mycnet.sessions(urls, { timeout: ${patienceMs}, attempts: 100 });
    // 50 rooms, each with four subscriptions.
    const rooms = Array.from({ length: 50 }, (_, at) => room("room " + at));
    globalThis.say = (text) => Promise.all(rooms.map((it) => it.say({ name: "Ada", text })));
    globalThis.seen = [...rooms, ...rooms, ...rooms, ...rooms].map((it) => {
      const texts = [];
      (async () => {
        for await (const { value } of it.subscribe({ after: 0 })) texts.push(value.text);
      })().catch((error) => texts.push(error.message));
      return texts;
    });
  }`);
  const allHave = (count: number) =>
    page.waitForFunction(`seen.every((it) => it.length >= ${count})`);

  await page.evaluate(`say("a")`);
  await allHave(1);
  assert.equal(sockets.length, 1);
  await page.evaluate(
    `void (globalThis.said = say("b").then(() => say("c")).then(() => say("d")))`,
  );
  await page.waitForFunction("seen.some((it) => it.length > 1)");
  Deno.kill(Number(pids[0]), "SIGKILL");
  await page.evaluate("said");
  await allHave(4);
  assert.deepEqual(await page.evaluate("seen"), Array(200).fill(["a", "b", "c", "d"]));
  assert.deepEqual([sockets.filter((it) => !it.isClosed()).length, eventStreams], [1, []]);

  example.signal("SIGTERM");
  assert.equal((await example.ended()).code, 0, example.stderr.join("\n"));
});

browserTest(
  "the manual's nginx passes the socket, and the log explains others",
  async (browser) => {
    const mistakes: [RegExp, string, RegExp | undefined][] = [
      [/^/, "", undefined],
      [/proxy_set_header Upgrade.*/, "", /no Upgrade header/],
      [/\$http_host/, "$host", /Host header with its port/],
    ];
    for (const [right, wrong, reason] of mistakes) {
      await using folder = await tempFolder();
      const port = freePort();
      const lines: string[] = [];
      const config = { origins: [`http://127.0.0.1:${port}`], proxies: 1 };
      await using it = await openShop(config, (...line) => void lines.push(JSON.stringify(line)));
      it.gateway.use(({ headers }) => headers.has("cookie") ? { name: "ann" } : undefined);
      const edit = (site: string) => site.replace(right, wrong);
      await using nginx = await startNginx(folder.path, [new URL(it.url).host], { port, edit });
      const { page, sockets, eventStreams } = await pageWithClient(browser, nginx.url);
      await page.context().addCookies([{ name: "user", value: "ann", url: nginx.url }]);
      const shop = `mycnet.client("/services/shop")`;
      for (let count = reason ? 1 : 10; count > 0; count--) {
        await page.evaluate(`${shop}.follow()[Symbol.asyncIterator]().next()`);
        if (!reason) assert.deepEqual([sockets.length, eventStreams], [1, []]);
      }
      assert.equal(await page.evaluate(`${shop}.echo(1)`), 1);
      assert.match(lines.filter((it) => it.includes("Refused a WebSocket")).join(), reason ?? /^$/);
      await page.context().close();
    }
  },
  { ignore: withoutNginx },
);

browserTest("a socket works over TLS, and a new cookie gets a new socket", async (browser) => {
  await using folder = await tempFolder();
  const tls = { certPath: `${folder.path}/cert.pem`, keyPath: `${folder.path}/key.pem` };
  const args = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=shop";
  await new Deno.Command("openssl", {
    args: [...args.split(" "), "-out", tls.certPath, "-keyout", tls.keyPath],
  }).output();
  const [cert, key] = Object.values(tls).map((it) => Deno.readTextFileSync(it));
  await using site = Deno.serve(
    { hostname: "127.0.0.1", port: 0, cert, key, onListen() {} },
    () => new Response(""),
  );
  const origin = `https://127.0.0.1:${site.addr.port}`;
  await using it = await openShop({ tls, origins: [origin], credentials: true });
  it.gateway.use(({ headers }) =>
    headers.get("cookie") === "user=ann" ? { name: "ann" } : undefined
  );
  const { page, sockets, eventStreams } = await pageWithClient(browser, origin);
  const follow = (options: object) =>
    page.evaluate(`mycnet.client("${it.url}", ${JSON.stringify(options)})
      .follow()[Symbol.asyncIterator]().next().then((it) => it.value, (it) => it.code)`);

  // A call first, so that the browser has an HTTP/2 connection.
  assert.equal(await page.evaluate(`mycnet.client("${it.url}", { token: "${token}" }).echo(1)`), 1);
  for (let count = 0; count < 10; count++) assert.equal(await follow({ token }), "open");
  assert.equal(sockets.length, 1);
  const cookie = { name: "user", value: "ann", domain: "127.0.0.1", path: "/" };
  await page.context().addCookies([{ ...cookie, sameSite: "None", secure: true }]);
  for (let count = 0; count < 10; count++) {
    assert.equal(await follow({ credentials: "include" }), "open");
  }
  assert.equal(await follow({}), "unauthenticated");
  assert.deepEqual([sockets.length, eventStreams], [2, []]);
  await page.context().clearCookies();
  assert.equal(await follow({ credentials: "include" }), "unauthenticated");
  await page.context().close();
});
