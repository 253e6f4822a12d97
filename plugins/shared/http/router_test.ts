import assert from "node:assert/strict";
import { z } from "zod";
import { route, routeGroup, routerOf, scopeOf } from "./router.ts";

const summary = "A route of a test.";
const group = routeGroup("/items", [
  route("GET", "/items", { summary, handler: () => ["a"] }),
  route("POST", "/items", {
    summary,
    body: z.strictObject({ count: z.int().default(1) }),
    query: z.object({ ttl: z.coerce.number().optional() }),
    handler: ({ body, query }) => ({ ...body, ...query }),
  }),
  route("GET", "/items/secret", { summary, scope: "operate", handler: () => "secret" }),
  route("GET", "/items/:id{.+}", { summary, handler: ({ params }) => params.id }),
  route("DELETE", "/items/:id", { summary, handler() {} }),
]);

function request(method: string, path: string, body?: unknown): Request {
  const headers = { "content-type": "application/json" };
  return new Request(`http://node${path}`, { method, headers, body: JSON.stringify(body) });
}

const send = async (...args: Parameters<typeof request>) => await group.fetch(request(...args));
const read = async (...args: Parameters<typeof request>) => await (await send(...args)).json();

Deno.test("a route ignores a trailing slash and decodes its parameters once", async () => {
  assert.deepEqual(await read("GET", "/items/"), ["a"]);
  assert.equal(await read("GET", "/items/a/b"), "a/b");
  assert.equal(await read("GET", "/items/a%2Fb%20%2541"), "a/b %41");
  await assert.rejects(send("GET", "/items/%E4"), { code: "invalid_argument" });
  assert.equal((await send("DELETE", "/items/a")).status, 204);
  assert.equal(group.operations![3].path, "/items/:id");
});

Deno.test("another method gets 405 with Allow, and another path 404", async () => {
  for (const [path, allow] of [["/items", "GET, HEAD, POST"], ["/items/a", "GET, HEAD, DELETE"]]) {
    const { status, headers } = await send("PUT", path);
    assert.deepEqual([status, headers.get("allow")], [405, allow]);
  }
  assert.equal((await send("GET", "/other")).status, 404);
});

Deno.test("the body and the query are validated before the handler runs", async () => {
  assert.deepEqual(await read("POST", "/items?ttl=5"), { count: 1, ttl: 5 });
  await assert.rejects(send("POST", "/items", { count: "2" }), /count: /);
  await assert.rejects(send("POST", "/items", null), { code: "invalid_argument" });
  await assert.rejects(send("POST", "/items?ttl=x"), /ttl: /);
});

Deno.test("a request needs the scope of the route that handles it", async () => {
  const scope = (method: string, path: string) => {
    const matched = routerOf(group)!.routeFor(request(method, path));
    return matched && scopeOf(matched);
  };
  for (const path of ["/items/secret", "/items/secret/", "/items/%73ecret"]) {
    assert.equal(await read("GET", path), "secret");
    assert.deepEqual([scope("GET", path), scope("HEAD", path)], ["operate", "operate"]);
  }
  assert.deepEqual([scope("GET", "/items/a"), scope("PUT", "/items/a")], ["read", undefined]);
});

Deno.test("HEAD has the headers of GET, and cancels its stream", async () => {
  let isCancelled = false;
  const stream = new ReadableStream({ cancel: () => void (isCancelled = true) });
  const handler = () => new Response(stream, { headers: { "x-kind": "stream" } });
  const streams = routeGroup("/s", [route("GET", "/s", { summary, handler })]);
  const { body, headers } = await streams.fetch(request("HEAD", "/s"));
  assert.deepEqual([body, headers.get("x-kind"), isCancelled], [null, "stream", true]);
});
