import assert from "node:assert/strict";
import { serverTest } from "../../tests/conformance/discovery.ts";
import { etcdMissing, EtcdServer } from "../../tests/harness/etcd.ts";
import { clusterTest } from "../../tests/harness/leaks.ts";
import { freePorts } from "../../tests/harness/ports.ts";
import { createHost } from "../kernel/real_host.ts";
import { EtcdClient, EtcdMirror, toEtcd } from "./etcd.ts";
import { HttpClient } from "./http_client.ts";

const subject = { name: "etcd's client:", missing: etcdMissing() };
// Without chance, a client begins with its first endpoint.
const host = Object.assign(createHost({ log: () => {} }), { random: () => 0 });

/** A client, and a mirror of what begins with `/a/`. */
async function open(...endpoints: readonly string[]) {
  const http = await HttpClient.open(host, {}, "/");
  const client = new EtcdClient({ host, http, endpoints });
  return {
    client,
    mirror: new EtcdMirror(client, "/a/"),
    [Symbol.dispose]: () => http[Symbol.dispose](),
  };
}

/** Follows until the mirror says so, and no longer. */
async function until(mirror: EtcdMirror, values: string): Promise<void> {
  const stop = new AbortController();
  const timer = setTimeout(() => stop.abort(new Error(`it stayed ${shown(mirror)}`)), 30_000);
  const enough = new Error("enough");
  await assert.rejects(
    mirror.follow(() => shown(mirror) === values && stop.abort(enough), stop.signal),
    (error) => error === enough || assert.fail(String(error)),
  );
  clearTimeout(timer);
}
const shown = ({ entries }: EtcdMirror) =>
  [...entries.values()].map(({ key, value }) => `${key}=${value}`).sort().join(" ");

serverTest(
  subject,
  "a mirror misses nothing that was compacted while nobody followed",
  async () => {
    await using server = await EtcdServer.start();
    using it = await open(server.endpoint);
    await server.put("/a/1", "x");
    await server.put("/b/1", "of others");
    await until(it.mirror, "/a/1=x");
    await server.put("/a/1", "y");
    await server.put("/a/2", "z");
    const { header } = await server.call("kv/deleterange", { key: toEtcd("/a/1") });
    await server.call("kv/compaction", { revision: header.revision, physical: true });
    await until(it.mirror, "/a/2=z");
  },
);

serverTest(subject, "a mirror notices a store that began anew and has come as far", async () => {
  await using server = await EtcdServer.start();
  using it = await open(server.endpoint);
  await server.put("/a/1", "x");
  await until(it.mirror, "/a/1=x");
  await server.child.kill();
  await server.restart({ empty: true });
  for (let i = 0; i < 5; i++) await server.put("/a/2", `${i}`);
  await until(it.mirror, "/a/2=4");
});

serverTest(subject, "a member that is down fails no call, however many meet it", async () => {
  await using server = await EtcdServer.start();
  using it = await open(`http://127.0.0.1:${freePorts(1)[0]}`, server.endpoint);
  const { signal } = new AbortController();
  await Promise.all([
    it.client.call("kv/range", { key: toEtcd("/") }, signal),
    it.client.call("kv/txn", {}, signal),
  ]);
  assert.equal(it.client.endpoint, server.endpoint);
});

serverTest(
  subject,
  "a write that may have arrived goes to no second member, a read does",
  async () => {
    await using server = await EtcdServer.start();
    await using unsure = Deno.serve(
      { port: 0, hostname: "127.0.0.1", onListen() {} },
      () => Response.json({ error: "etcdserver: request timed out", code: 14 }),
    );
    const call = async (method: string) => {
      using it = await open(`http://127.0.0.1:${unsure.addr.port}`, server.endpoint);
      return await it.client.call(method, { key: toEtcd("/") }, new AbortController().signal);
    };
    await assert.rejects(call("kv/put"), /timed out/);
    assert.equal((await call("kv/range")).count, undefined);
  },
);

serverTest(subject, "a member that falls silent costs no lease, and keeps no watch", async () => {
  await using server = await EtcdServer.start();
  await using silent = Deno.serve({ port: 0, hostname: "127.0.0.1", onListen() {} }, async (it) => {
    const body = await it.json();
    if (it.url.endsWith("/grant")) return Response.json(await server.call("lease/grant", body));
    return new Response(new ReadableStream({ start: (it) => it.enqueue(Uint8Array.of(10)) }));
  });
  using it = await open(`http://127.0.0.1:${silent.addr.port}`, server.endpoint);
  const [holding, watching] = [new AbortController(), new AbortController()];
  const watch = Array.fromAsync(it.client.watch({}, watching.signal)).catch(() => "stayed");
  const end = await it.client.hold(
    7000,
    async () => {},
    holding.signal,
    () => holding.abort("renewed"),
  )
    .catch((reason) => reason);
  watching.abort();
  assert.deepEqual([end, await watch], ["renewed", []]);
});

serverTest(subject, "a lease that somebody took away ends who holds it", async () => {
  await using server = await EtcdServer.start();
  using it = await open(server.endpoint);
  const holding = it.client.hold(2000, async (lease) => {
    await server.call("lease/revoke", { ID: lease });
  }, new AbortController().signal);
  await assert.rejects(holding, { code: "link_lost" });
});

clusterTest(
  "etcd's client: a mirror of a store without end is given up, and forgotten",
  async () => {
    let keys = 0;
    const value = btoa("x".repeat(100_000));
    await using server = Deno.serve(
      { port: 0, hostname: "127.0.0.1", onListen() {} },
      (request) => {
        if (!request.url.endsWith("/watch")) {
          // Whatever it is asked, the copy is right.
          const kv = { key: btoa(`/a/${keys}`), value, mod_revision: `${keys}` };
          return Response.json({
            header: { revision: "1" },
            count: `${keys}`,
            kvs: keys ? [kv] : [],
          });
        }
        const events = Array.from({ length: 50 }, () => {
          keys++;
          return { kv: { key: btoa(`/a/${keys}`), value, mod_revision: `${keys}` } };
        });
        return Response.json({ result: { header: { revision: `${keys}` }, events } });
      },
    );
    using it = await open(`http://127.0.0.1:${server.addr.port}`);
    const follow = async () => {
      while (true) {
        await it.mirror.follow(() => {}, new AbortController().signal).catch((error) => {
          if (error.code !== "link_lost") throw error;
        });
        assert.ok(keys < 1000, "it is followed for ever");
      }
    };
    await assert.rejects(follow(), { code: "too_large" });
    assert.equal(it.mirror.entries.size, 0);
  },
);
