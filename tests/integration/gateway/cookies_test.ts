/** Cookies at the public gateway in Chromium: listed pages use them, and no other page can. */
import assert from "node:assert/strict";
import type { Browser, Page } from "playwright-core";
import { z } from "zod";
import { publicGateway } from "../../../core/contracts/gateway.ts";
import { defineSession } from "../../../mod.ts";
import { createTestCluster } from "../../../testing.ts";
import { browserTest, executablePath } from "../../harness/chromium.ts";
import { rootPath, startDeno } from "../../harness/processes.ts";
import { patienceMs } from "../../harness/wait.ts";
import { lab } from "../admin/fixture.ts";

const show = defineSession("show", {
  version: 1,
  shards: 1,
  state: z.object({}),
  events: z.string(),
  methods: { hold: { input: z.void(), output: z.string() } },
});

/** Serves an empty page, and a script at `/client.js`. */
function site(script = "") {
  return Deno.serve({ hostname: "127.0.0.1", port: 0, onListen() {} }, ({ url }) => {
    const isScript = url.endsWith("/client.js");
    const headers = { "content-type": isScript ? "text/javascript" : "text/html" };
    return new Response(isScript ? script : "<body></body>", { headers });
  });
}

/** Starts a gateway at `host` that knows Ann by her cookie, and a page that has that cookie. */
async function signedIn(browser: Browser, host: string, origin: string) {
  const config = {
    bindAddress: "127.0.0.1:0",
    allowedHosts: [host],
    services: ["show"],
    origins: [origin],
    credentials: true,
    drainTimeout: 1,
  };
  const cluster = await createTestCluster(1, {
    node: () => ({ plugins: { "public-gateway": config } }),
  });
  const [node] = cluster.nodes;
  node.host(show, {
    create: () => ({}),
    hold: (_, { publish, metadata }) => (publish("held"), metadata.client ?? ""),
  }, { authorize: () => true });
  await node.session(show, "s").hold(undefined, { timeout: patienceMs });
  const gateway = node.get(publicGateway);
  const admitted: string[] = [];
  gateway.use(({ headers, method, url }) => {
    if (headers.get("cookie") !== "user=ann") return undefined;
    admitted.push(`${method} ${url}`);
    return { name: "ann" };
  });
  const page = await browser.newPage();
  // The least protected cookie that the browser accepts from this host.
  const reach = host === "127.0.0.1" ? { sameSite: "None", secure: true } as const : {};
  await page.context().addCookies([{
    name: "user",
    value: "ann",
    domain: host,
    path: "/",
    ...reach,
  }]);
  const url = `${gateway.address.replace("127.0.0.1", host)}/services/show`;
  return { page, url, admitted, [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose]() };
}

/** A script that resolves with the first event of a subscription, or with "refused". */
const firstEvent = (url: string) =>
  `new Promise((resolve) => {
    const source = new EventSource("${url}/subscribe?key=s&after=0", { withCredentials: true });
    const end = (result) => (source.close(), resolve(result));
    source.addEventListener("item", ({ data }) => end(JSON.parse(data).value));
    source.onerror = () => end("refused");
  })`;

/** Tries every way in which a page sends a request. Returns those whose answer it could read. */
async function tryEverything(page: Page, get: string, post: string): Promise<unknown> {
  return await page.evaluate(`(async (get, post) => {
    const read = [];
    const add = (tag, fields) => document.body.appendChild(Object.assign(document.createElement(tag), fields));
    const load = (tag, fields) => new Promise((end) => add(tag, { ...fields, onload: end, onerror: end }));
    const ask = (name, url, init) => fetch(url, { credentials: "include", ...init }).then((it) => {
      if (it.type !== "opaque") read.push(name);
    }, () => {});
    const submit = (method, url) => new Promise((end) => {
      const frame = add("iframe", { name: method });
      const form = add("form", { method, action: url, target: method });
      for (const [name, value] of new URL(url).searchParams) form.append(add("input", { name, value }));
      frame.onload = end;
      form.submit();
    });
    const accept = { accept: "text/event-stream" };
    await ask("GET", get);
    await ask("POST", post, { method: "POST" });
    await ask("preflight", post, { method: "POST", headers: { "content-type": "application/json" } });
    await ask("no-cors GET", get, { mode: "no-cors", headers: accept });
    await ask("no referrer", get, { mode: "no-cors", referrerPolicy: "no-referrer" });
    await ask("no-cors POST", post, { mode: "no-cors", method: "POST", referrerPolicy: "no-referrer" });
    await load("img", { src: get });
    await load("script", { src: get });
    await load("iframe", { src: get });
    await submit("GET", get);
    await submit("POST", post);
    await new Promise((end) => {
      const source = new EventSource(get, { withCredentials: true });
      source.onopen = () => end(read.push("EventSource"), source.close());
      source.onerror = () => end(source.close());
    });
    await new Promise((end) => {
      const socket = new WebSocket(get.replace("http", "ws"));
      socket.onopen = () => end(read.push("WebSocket"));
      socket.onclose = end;
    });
    // A sandboxed frame sends "Origin: null".
    const script = "fetch(" + JSON.stringify(post) + ", { method: 'POST', credentials: 'include' })" +
      ".then(() => true, () => false).then((it) => parent.postMessage(it, '*'))";
    add("iframe", { sandbox: "allow-scripts", srcdoc: "<script>" + script + "</script>" });
    if (await new Promise((end) => onmessage = ({ data }) => end(data))) read.push("sandbox");
    return read;
  })(${JSON.stringify(get)}, ${JSON.stringify(post)})`);
}

/** Asserts that a page at `origin` reads nothing, and that none of its requests is admitted. */
async function assertLockedOut(it: Awaited<ReturnType<typeof signedIn>>, origin: string) {
  it.admitted.length = 0;
  await it.page.goto(origin);
  // The position is in the future, so an admitted subscription ends and cannot hold up the page.
  const get = `${it.url}/subscribe?key=s&after=99`;
  assert.deepEqual(await tryEverything(it.page, get, `${it.url}/hold?key=s`), [], origin);
  assert.deepEqual(it.admitted, [], origin);
}

browserTest("a listed page calls with its cookie, and no other page can", async (browser) => {
  await using bundler = startDeno(["bundle", "--platform=browser", "client/mod.ts"], {
    cwd: rootPath,
  });
  assert.equal((await bundler.ended()).code, 0, bundler.stderr.join("\n"));
  await using own = site(bundler.stdout.join("\n"));
  await using other = site();
  const origin = `http://127.0.0.1:${own.addr.port}`;
  await using it = await signedIn(browser, "127.0.0.1", origin);

  await it.page.goto(origin);
  assert.equal(await it.page.evaluate(firstEvent(it.url)), "held");
  const answers = await it.page.evaluate(`import("/client.js").then(async ({ sessions }) => {
    const session = sessions("${it.url}", { credentials: "include" })("s");
    const without = await sessions("${it.url}")("s").hold().catch((it) => it.code);
    for await (const { value } of session.subscribe({ after: 0 })) {
      return [await session.hold(), value, without];
    }
  })`);
  assert.deepEqual(answers, ["ann", "held", "unauthenticated"]);

  await assertLockedOut(it, `http://127.0.0.1:${other.addr.port}`); // The same site.
  await assertLockedOut(it, `http://localhost:${other.addr.port}`); // Another site.
  await it.page.context().close();
});

browserTest("the same holds over plain HTTP, where there is no Sec-Fetch-Site", async (first) => {
  const args = ["--host-resolver-rules=MAP *.shop.test 127.0.0.1", "--no-proxy-server"];
  await using browser = await first.browserType().launch({ executablePath, args });
  await using pages = site();
  const origin = `http://www.shop.test:${pages.addr.port}`;
  await using it = await signedIn(browser, "api.shop.test", origin);
  await it.page.goto(origin);
  assert.equal(await it.page.evaluate(firstEvent(it.url)), "held");
  await assertLockedOut(it, `http://blog.shop.test:${pages.addr.port}`);
  await it.page.context().close();
});

browserTest("another origin cannot use the dashboard's cookie for GraphQL", async (browser) => {
  await using it = await lab(1, {}, { plugins: { graphql: {} } });
  await using other = site();
  const { code } = (await it.ask("POST /api/v1/session/code")).body;
  const page = await browser.newPage();
  const url = `${it.address}/graphql?query=${encodeURIComponent("{ __typename }")}`;
  const headers = { "origin": it.address, "mycnet-code": code };
  await page.request.post(`${it.address}/api/v1/session`, { headers });
  assert.equal((await page.goto(url))!.status(), 200);
  await page.goto(`http://127.0.0.1:${other.addr.port}`);
  const statuses = new Set<number>();
  page.on("response", (it) => statuses.add(it.status()));
  assert.deepEqual(await tryEverything(page, url, url), []);
  assert.ok(statuses.has(403) && !statuses.has(200), [...statuses].join());
  await page.context().close();
});
