import assert from "node:assert/strict";
import { testAuthority } from "../../../tests/harness/test_ca.ts";
import { EtcdServer, etcdTest } from "../../../tests/harness/etcd.ts";
import { clusterTest } from "../../../tests/harness/leaks.ts";
import { freePorts } from "../../../tests/harness/ports.ts";
import { patienceMs } from "../../../tests/harness/wait.ts";
import { createHost } from "../../../core/kernel/real_host.ts";
import { EtcdClient, EtcdMirror, etcdPrefix, toEtcd } from "./client.ts";
import { HttpClient } from "../http/client.ts";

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

/** Runs the mirror until it has these values, and stops it at that event. */
async function followTo(mirror: EtcdMirror, values: string): Promise<void> {
  const stop = new AbortController();
  const timer = setTimeout(() => stop.abort(new Error(`it stayed ${shown(mirror)}`)), patienceMs);
  const enough = new Error("enough");
  await assert.rejects(
    mirror.follow(() => shown(mirror) === values && stop.abort(enough), stop.signal),
    (error) => error === enough || assert.fail(String(error)),
  );
  clearTimeout(timer);
}
const shown = ({ entries }: EtcdMirror) =>
  [...entries.values()].map(({ key, value }) => `${key}=${value}`).sort().join(" ");

etcdTest(
  "a mirror misses nothing that was compacted while it was not watching",
  async (version) => {
    await using server = await EtcdServer.start({ version });
    using it = await open(server.endpoint);
    await server.put("/a/1", "x");
    await server.put("/b/1", "of others");
    await followTo(it.mirror, "/a/1=x");
    await server.put("/a/1", "y");
    await server.put("/a/2", "z");
    const { header } = await server.call("kv/deleterange", { key: toEtcd("/a/1") });
    await server.call("kv/compaction", { revision: header.revision, physical: true });
    await followTo(it.mirror, "/a/2=z");
  },
);

etcdTest(
  "a mirror notices an etcd that was reset and has reached the same revision",
  async (version) => {
    await using server = await EtcdServer.start({ version });
    using it = await open(server.endpoint);
    await server.put("/a/1", "x");
    await followTo(it.mirror, "/a/1=x");
    await server.child.kill();
    await server.restart({ empty: true });
    for (let i = 0; i < 5; i++) await server.put("/a/2", `${i}`);
    await followTo(it.mirror, "/a/2=4");
  },
);

etcdTest("a member that is down fails no call, however many meet it", async (version) => {
  await using server = await EtcdServer.start({ version });
  using it = await open(`http://127.0.0.1:${freePorts(1)[0]}`, server.endpoint);
  const { signal } = new AbortController();
  await Promise.all([
    it.client.call("kv/range", { key: toEtcd("/") }, signal),
    it.client.call("kv/txn", {}, signal),
  ]);
  assert.equal(it.client.endpoint, server.endpoint);
});

etcdTest("a write that may have arrived goes to no second member, a read does", async (version) => {
  await using server = await EtcdServer.start({ version });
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
});

etcdTest("a member that falls silent costs no lease, and keeps no watch", async (version) => {
  await using server = await EtcdServer.start({ version });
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

etcdTest("a revoked lease ends its holder", async (version) => {
  await using server = await EtcdServer.start({ version });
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

etcdTest("all pages of a range are of one revision", async (version) => {
  await using server = await EtcdServer.start({ version });
  using it = await open(server.endpoint);
  for (const key of ["/a/1", "/a/2", "/a/3"]) await server.put(key, "old");
  const values: string[] = [];
  for await (const { kvs } of it.client.pages(etcdPrefix("/a/"), new AbortController().signal, 1)) {
    values.push(...kvs.map((kv) => atob(kv.value)));
    await server.put("/a/3", "new");
  }
  assert.deepEqual(values, ["old", "old", "old"]);
});

etcdTest("calls and watches log in again when their token is no longer valid", async (version) => {
  await using server = await EtcdServer.start({ version, flags: ["--bcrypt-cost=4"] });
  const login = { name: "root", password: "secret" };
  await server.call("auth/user/add", login);
  await server.call("auth/role/add", { name: "root" });
  await server.call("auth/user/grant", { user: "root", role: "root" });
  await server.call("auth/enable", {});
  const invalidate = async () => {
    const { token } = await server.call("auth/authenticate", login);
    await server.call("auth/user/changepw", login, { authorization: token });
  };
  using http = await HttpClient.open(host, {}, "/");
  let logins = 0;
  const user = { name: "root", password: () => (logins++, Promise.resolve(login.password)) };
  const client = new EtcdClient({ host, http, endpoints: [server.endpoint], user });
  const { signal } = new AbortController();
  const put = () => client.call("kv/put", { key: toEtcd("/a/1"), value: toEtcd("x") }, signal);
  await put();
  await invalidate();
  await Promise.all([put(), put(), put()]);
  assert.equal(logins, 2);
  await invalidate();
  for await (const { canceled, cancel_reason } of client.watch({ key: toEtcd("/a/1") }, signal)) {
    assert.equal(canceled, undefined, cancel_reason);
    break;
  }
});

clusterTest("etcd's client: a mirror resumes after its last complete revision", async () => {
  const event = (key: string, revision: number) => ({
    kv: { key: btoa(key), mod_revision: `${revision}` },
  });
  await using server = Deno.serve({ port: 0, hostname: "127.0.0.1", onListen() {} }, (request) => {
    if (!request.url.endsWith("/watch")) return Response.json({ header: { revision: "1" } });
    const events = [event("/a/1", 2), event("/a/2", 3)];
    return Response.json({ result: { header: { revision: "99" }, events, fragment: true } });
  });
  using it = await open(`http://127.0.0.1:${server.addr.port}`);
  await assert.rejects(it.mirror.follow(() => {}, new AbortController().signal), {
    code: "link_lost",
  });
  assert.deepEqual([it.mirror.revision, shown(it.mirror)], [2, "/a/1="]);
});

/** Asserts that a call and a watch both fail in this way. */
async function bothFail(client: EtcdClient, expected: object): Promise<void> {
  const { signal } = new AbortController();
  await assert.rejects(client.call("kv/range", { key: toEtcd("a") }, signal), expected);
  await assert.rejects(client.watch({ key: toEtcd("a") }, signal).next(), expected);
}

etcdTest("a gateway that is off is named as the cause", async (version) => {
  // In a configuration file, 3.4 leaves the gateway off by default.
  const file = version.name === "3.4" ? {} : { "enable-grpc-gateway": false };
  await using server = await EtcdServer.start({ version, file });
  using it = await open(server.endpoint);
  await bothFail(it.client, { code: "unavailable", message: /enable-grpc-gateway: true/ });
});

etcdTest("a client certificate's common name is named as the cause", async (version) => {
  await using authority = await testAuthority(["etcd"]);
  const { stateDir } = authority;
  const tls = {
    certPath: `${stateDir}/nodes/etcd/cert.pem`,
    keyPath: `${stateDir}/nodes/etcd/key.pem`,
    caCertPath: `${stateDir}/ca.pem`,
  };
  await using server = await EtcdServer.start({ version, tls });
  using http = await HttpClient.open(host, tls, "/");
  const setup = { host, http, endpoints: [server.endpoint] };
  const client = new EtcdClient(setup);
  const { signal } = new AbortController();
  await client.call("auth/user/add", { name: "root", password: "secret" }, signal);
  await client.call("auth/role/add", { name: "root" }, signal);
  await client.call("auth/user/grant", { user: "root", role: "root" }, signal);
  await client.call("auth/enable", {}, signal);
  const user = { name: "root", password: () => Promise.resolve("secret") };
  for (const it of [client, new EtcdClient({ ...setup, user })]) {
    await bothFail(it, { code: "permission_denied", message: /certificate without a common name/ });
  }
});
