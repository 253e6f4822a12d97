// Own process: it sets HTTP_PROXY, which Deno reads at its first request.
import assert from "node:assert/strict";
import { isLocalUrl } from "../plugins/shared/http/forward_proxy.ts";
import { directOption } from "./loopback.ts";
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

// The package has no dependencies, so it cannot import the node's rule.
Deno.test("the client and the node agree on which URLs name this machine", pooled, () => {
  Deno.env.set("HTTP_PROXY", "http://127.0.0.1:1");
  const hosts = `localhost LOCALHOST. api.localhost a.b.localhost. user@localhost 127.0.0.1 127.1
    2130706433 127.9.9.9. 0.0.0.0 0 [::] [::1] [0:0:0:0:0:0:0:1] [::ffff:127.0.0.1] [::ffff:7f:1]
    [::2] [::ffff:192.0.2.1] notlocalhost localhost.example 127.0.0.1.example localhost@example`;
  for (const host of hosts.split(/\s+/)) {
    for (const url of [`http://${host}:8080/services`, `ws://${host}#`]) {
      assert.equal(directOption(url) !== undefined, isLocalUrl(new URL(url)), url);
    }
  }
});
