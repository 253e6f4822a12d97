// Own process: it sets HTTP_PROXY, which Deno reads at its first request.
import assert from "node:assert/strict";
import { client } from "./mod.ts";

// The connections to a gateway are pooled for the life of the process.
const pooled = { sanitizeResources: false };

Deno.test("a token for a gateway on this machine does not go to HTTP_PROXY", pooled, async () => {
  const asked: string[] = [];
  const serve = (name: string) =>
    Deno.serve({ hostname: "127.0.0.1", port: 0, onListen() {} }, ({ headers }) => {
      asked.push(`${name} ${headers.get("upgrade") ?? "http"}`);
      return new Response(null, { status: 404 });
    });
  await using proxy = serve("proxy");
  await using gateway = serve("gateway");
  for (const name of ["NO_PROXY", "no_proxy"]) Deno.env.delete(name);
  Deno.env.set("HTTP_PROXY", `http://127.0.0.1:${proxy.addr.port}`);
  const url = `http://127.0.0.1:${gateway.addr.port}/services/news`;
  const news = client(url, { token: "secret", attempts: 1, webSocket: true });
  await assert.rejects(Array.fromAsync(news.follow()));
  assert.deepEqual(new Set(asked), new Set(["gateway websocket", "gateway http"]));
});
