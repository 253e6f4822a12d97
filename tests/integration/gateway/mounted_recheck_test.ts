// The streams of a mounted gateway, whose users the application's middleware signs in and out.
import { client } from "@mycnet/client";
import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { z } from "zod";
import { defineService } from "../../../mod.ts";
import { waitFor } from "../../harness/wait.ts";
import { openShop } from "./shop.ts";

const news = defineService("news", {
  version: 1,
  methods: {
    follow: { input: z.void(), stream: z.int(), endless: true, idempotent: true },
    download: { input: z.void(), stream: z.int() },
  },
});

/** The middleware keeps its user in the async context, as Hono's `contextStorage` does. */
async function openSite(config: object = {}) {
  const it = await openShop({ services: ["news"], recheckInterval: 100, ...config }, () => {});
  const site = { isSignedIn: true, passes: 0, authentications: 0, opened: 0 };
  const published = Promise.withResolvers<number>();
  async function* items(_, { signal }) {
    site.opened++;
    const ended = new Promise<number>((resolve) => signal.onabort = () => resolve(-1));
    yield 0;
    yield await Promise.race([published.promise, ended]);
  }
  it.front.serve(news, { follow: items, download: items }, { authorize: () => true });
  const user = new AsyncLocalStorage<string>();
  const app = (request: Request, info) => {
    if (!site.isSignedIn) return new Response(null, { status: 401 });
    site.passes++;
    return user.run("ada", () => it.gateway.fetch(request, info));
  };
  const authenticate = () => {
    site.authentications++;
    if (user.getStore() === undefined) throw new Error("the context is not available");
    return { name: user.getStore() };
  };
  const open = async (address: string, method: string, options: object = {}) => {
    const remote = client<typeof news>(`${address}/api/services/news`, options);
    const stream = remote[method](undefined, { signal: AbortSignal.timeout(3000), resume: false });
    const iterator = stream[Symbol.asyncIterator]();
    await iterator.next();
    return iterator;
  };
  return Object.assign(it, { site, app, authenticate, open, publish: published.resolve });
}

for (const webSocket of [false, true]) {
  Deno.test(`a recheck passes through the middleware (webSocket: ${webSocket})`, async () => {
    await using it = await openSite();
    it.gateway.serve(it.app);
    it.gateway.use(it.authenticate);
    const items = await it.open(it.gateway.address, "download", { webSocket });
    await waitFor("rechecks", () => it.site.authentications > 7);
    assert.ok(it.site.passes > 7);
    it.site.isSignedIn = false;
    await assert.rejects(items.next(), { code: "closed", message: /application/ });
    assert.equal(it.site.opened, 1);
  });
}

Deno.test("middleware also ends a stream that the gateway takes for anonymous", async () => {
  await using it = await openSite({ anonymous: ["news"] });
  it.gateway.serve(it.app);
  const items = await it.open(it.gateway.address, "download");
  it.site.isSignedIn = false;
  await assert.rejects(items.next(), { code: "closed" });
});

Deno.test("a recheck that has lost its header makes no call", async () => {
  await using it = await openSite({ anonymous: ["news"] });
  it.gateway.serve((request, info) => {
    const headers = new Headers(request.headers);
    headers.delete("x-mycnet-stream");
    return it.gateway.fetch(new Request(request, { headers }), info);
  });
  const items = await it.open(it.gateway.address, "download");
  await assert.rejects(items.next(), { code: "closed" });
  assert.equal(it.site.opened, 1);
});

Deno.test("without the handler, an endless stream needs renewals, and another goes on", async () => {
  await using it = await openSite();
  it.gateway.use(it.authenticate);
  await using server = Deno.serve({ hostname: "127.0.0.1", port: 0, onListen() {} }, it.app);
  const address = `http://127.0.0.1:${server.addr.port}`;
  const download = await it.open(address, "download");
  const endless = await it.open(address, "follow");
  await waitFor("a renewal", () => it.site.passes > 2);
  it.site.isSignedIn = false;
  await assert.rejects(endless.next(), { code: "closed" });
  await waitFor("rechecks", () => it.site.authentications > 8);
  it.publish(1);
  assert.deepEqual(await Array.fromAsync(download), [1]);
});
