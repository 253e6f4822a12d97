// Deno's `fetch` sends a request again when a pooled connection breaks. A write must not run twice.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { createHost } from "../../../core/kernel/real_host.ts";
import { EtcdClient } from "../etcd/client.ts";
import { HttpClient } from "./client.ts";

Deno.test("a write to etcd is not sent again when its connection breaks", async () => {
  let writes = 0;
  const server = createServer((request, response) => {
    request.resume().on("end", () => {
      const isFirstWrite = request.url.endsWith("/txn") && ++writes === 1;
      if (isFirstWrite) request.socket.resetAndDestroy();
      else response.end(JSON.stringify({ header: { revision: "1" } }));
    });
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  await using _closing = server;
  const host = createHost();
  using http = await HttpClient.open(host, {}, ".");
  const etcd = new EtcdClient({
    host,
    http,
    endpoints: [`http://127.0.0.1:${server.address().port}`],
  });
  const { signal } = new AbortController();

  await etcd.call("kv/range", {}, signal);
  await assert.rejects(etcd.call("kv/txn", {}, signal), { code: "unavailable" });
  assert.equal(writes, 1);
  await etcd.call("kv/txn", {}, signal);
});
