/** The client while an operator changes etcd, against every version at hand. */
import assert from "node:assert/strict";
import { createHost } from "../../../core/kernel/real_host.ts";
import { hastyHost } from "../../../tests/conformance/discovery.ts";
import { condaEtcd, EtcdServer, etcdTest, etcdVersions } from "../../../tests/harness/etcd.ts";
import { HttpClient } from "../http/client.ts";
import { EtcdClient, etcdPrefix, type EtcdSetup, toEtcd } from "./client.ts";

const versions = [...etcdVersions(), condaEtcd()];
const { signal } = new AbortController();
const put = { key: toEtcd("/a/1"), value: toEtcd("x") };
const watched = { ...etcdPrefix("/a/"), start_revision: "2" };

/** Without chance, a client begins with its first endpoint. */
async function open(endpoints: string[], user?: EtcdSetup["user"], watchMs?: number) {
  const host = { ...createHost({ log: () => {} }), ...hastyHost(1), random: () => 0 };
  const http = await HttpClient.open(createHost(), {}, "/");
  const client = new EtcdClient({ host, http, endpoints, user, watchMs });
  return Object.assign(client, { [Symbol.dispose]: () => http[Symbol.dispose]() });
}

async function untilEvent(client: EtcdClient): Promise<void> {
  for await (const { events, canceled } of client.watch(watched, signal)) {
    assert(!canceled);
    if (events.length > 0) return;
  }
  assert.fail("the watch has ended");
}

etcdTest("calls and watches go on while authentication is turned on and off", async (version) => {
  await using server = await EtcdServer.start({ version, flags: ["--bcrypt-cost=4"] });
  await server.call("auth/user/add", { name: "root", password: "secret" });
  await server.call("auth/role/add", { name: "root" });
  await server.call("auth/user/grant", { user: "root", role: "root" });
  const user = { name: "root", password: () => Promise.resolve("secret") };
  using writer = await open([server.endpoint], user);
  using watcher = await open([server.endpoint], user);
  for (const change of ["enable", "disable", "enable", undefined]) {
    await writer.call("kv/put", put, signal);
    await untilEvent(watcher);
    if (change !== undefined) await writer.call(`auth/${change}`, {}, signal);
  }
}, versions);

etcdTest("a learner is skipped, also by a write", async (version) => {
  await using server = await EtcdServer.start({ version });
  for (const code of [9, 14]) {
    const refusal = { code, message: "etcdserver: rpc not supported for learner" };
    await using learner = Deno.serve(
      { hostname: "127.0.0.1", port: 0, onListen() {} },
      () => Response.json(refusal, { status: 400 }),
    );
    for (const method of ["kv/put", "kv/range"]) {
      using client = await open([`http://127.0.0.1:${learner.addr.port}`, server.endpoint]);
      assert((await client.call(method, { key: put.key }, signal)).header);
    }
  }
}, versions.slice(-1));

etcdTest("an idle watch ends with the revision from which to go on", async (version) => {
  await using server = await EtcdServer.start({ version });
  using client = await open([server.endpoint], undefined, 1500);
  await server.put("/a/1", "x");
  for (let at = 0; at < 5; at++) await server.put("/other", "x");
  const responses = await Array.fromAsync(client.watch(watched, signal));
  assert.equal(responses.flatMap((it) => it.events).length, 1);
  assert.equal(responses.at(-1).progress, 7);
}, versions);

etcdTest("a watch that has missed a change reports no progress", async (version) => {
  await using server = await EtcdServer.start({ version });
  await server.put("/a/1", "x");
  await server.put("/a/2", "x");
  for (const method of ["kv/put", "kv/deleterange"]) {
    const { header } = await server.call(method, { key: put.key });
    for (let at = 0; at < 5; at++) await server.put("/other", "x");
    using client = await open([server.endpoint], undefined, 1500);
    // The filters withhold all events, as a dead connection does.
    const deaf = { ...watched, start_revision: header.revision, filters: ["NOPUT", "NODELETE"] };
    const responses = await Array.fromAsync(client.watch(deaf, signal));
    assert.deepEqual(responses.filter((it) => it.progress || it.events.length > 0), []);
  }
}, versions.slice(0, 1));

etcdTest("a watch whose connection has died unnoticed reports no progress", async (version) => {
  await using server = await EtcdServer.start({ version });
  await server.put("/a/1", "x");
  await server.call("kv/deleterange", { key: put.key });
  for (let at = 0; at < 5; at++) await server.put("/other", "x");
  // Like a NAT that has forgotten one connection, it passes on everything but the watch.
  await using proxy = Deno.serve(
    { hostname: "127.0.0.1", port: 0, onListen() {} },
    async (request) => {
      const { pathname } = new URL(request.url);
      const body = await request.text();
      if (pathname !== "/v3/watch") {
        return fetch(server.endpoint + pathname, { method: "POST", body });
      }
      const created = new TextEncoder().encode('{"result":{"created":true}}\n');
      return new Response(new ReadableStream({ start: (it) => it.enqueue(created) }));
    },
  );
  using client = await open([`http://127.0.0.1:${proxy.addr.port}`], undefined, 1500);
  const responses = await Array.fromAsync(client.watch(watched, signal));
  assert.deepEqual(responses.filter((it) => it.progress), []);
}, versions.slice(0, 1));
