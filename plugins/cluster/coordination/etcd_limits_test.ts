import assert from "node:assert/strict";
import type {
  Coordination,
  TableChanges,
  TableQuery,
  TableRange,
} from "../../../core/contracts/coordination.ts";
import { expiryWrite } from "../../shared/coordination/expiry_records.ts";
import { takeLock } from "../../shared/coordination/locks.ts";
import { createHost } from "../../../core/kernel/real_host.ts";
import { EtcdClient, toEtcd } from "../../shared/etcd/client.ts";
import { HttpClient } from "../../shared/http/client.ts";
import { healthOf } from "../../../tests/conformance/discovery.ts";
import { EtcdServer, etcdTest } from "../../../tests/harness/etcd.ts";
import { testSettings } from "../../../tests/harness/settings.ts";
import { startPlugin } from "../../../tests/harness/start_plugin.ts";
import plugin from "./etcd.ts";
import { Compactor, SpaceMonitor } from "./etcd/maintenance.ts";

const host = createHost({ log: () => {} });
const { signal: never } = new AbortController();
const table = "t";
const put = (key: string, bytes = 1) => ({ table, key, value: new Uint8Array(bytes) });
const start = (endpoint: string) =>
  startPlugin<Coordination>(plugin, {
    config: { endpoints: [endpoint], ttl: "1h" },
    // A client node starts no watches of its own.
    needs: { settings: testSettings({ type: "hyphae" }), clocks: [] },
  });

/** A watch whose `next` returns the kind and the keys of the next news. */
function watch(engine: Coordination, range?: TableRange) {
  const over = new AbortController();
  const all = engine.watch(table, over.signal, range)[Symbol.asyncIterator]();
  return {
    async next(): Promise<string> {
      const { kind, entries }: TableChanges = (await all.next()).value;
      return [kind, ...entries.map((it) => it.value ? it.key : `-${it.key}`)].join(" ");
    },
    async [Symbol.asyncDispose]() {
      over.abort();
      await all.return!();
    },
  };
}

/** Forwards requests to etcd, unless `intercept` answers them. */
function proxyTo(server: EtcdServer, intercept: (method: string) => Response | undefined) {
  const proxy = Deno.serve({ hostname: "127.0.0.1", port: 0, onListen() {} }, async (it) => {
    const [method, body] = [it.url.split("/v3/")[1], await it.text()];
    return intercept(method) ??
      await fetch(`${server.endpoint}/v3/${method}`, { method: "POST", body });
  });
  return Object.assign(proxy, { endpoint: `http://127.0.0.1:${proxy.addr.port}` });
}

etcdTest(
  "a table larger than one response is read, and a watch catches up with it",
  async (version) => {
    await using server = await EtcdServer.start({ version });
    await using started = await start(server.endpoint);
    const engine = started.value;
    await using behind = watch(engine);
    assert.equal(await behind.next(), "view");
    const batches = Array.from({ length: 14 }, (_, i) => [..."abc"].map((it) => `${14 - i}${it}`));
    for (const keys of batches) await engine.commit({ then: keys.map((it) => put(it, 350_000)) });
    for (const keys of batches) assert.equal(await behind.next(), `change ${keys.join(" ")}`);
    const { entries } = await engine.read(table, { timeout: "60s" });
    assert.deepEqual(entries.map((it) => it.key), batches.flat());
  },
);

etcdTest("a transaction above etcd's limits fails with the name of the limit", async (version) => {
  await using server = await EtcdServer.start({ version, flags: ["--max-request-bytes=100000"] });
  await using started = await start(server.endpoint);
  const many = Array.from({ length: 129 }, (_, i) => ({ table, key: `${i}`, revision: 0 }));
  await assert.rejects(started.value.commit({ if: many, then: [put("x")] }), {
    code: "too_large",
    message: /--max-txn-ops/,
  });
  // The larger one is refused by gRPC, before etcd sees it.
  for (const bytes of [110_000, 700_000]) {
    await assert.rejects(started.value.commit({ then: [put("x", bytes)] }), {
      code: "too_large",
      message: /--max-request-bytes/,
    });
  }
});

etcdTest("a full etcd shows in errors and health, and still releases locks", async (version) => {
  await using server = await EtcdServer.start({
    version,
    flags: ["--quota-backend-bytes=500000", "--backend-batch-limit=1"],
  });
  await using started = await start(server.endpoint);
  const engine = started.value;
  const lock = await takeLock({ host, engine, owner: "a" }, "x");
  await assert.rejects(async () => {
    for (let i = 0; i < 1000; i++) await engine.commit({ then: [put(`${i}`, 50_000)] });
  }, { code: "overloaded", message: /NOSPACE/ });
  await assert.rejects(engine.commit({ then: [{ ...put("y"), bound: true }] }), {
    code: "overloaded",
  });
  assert.match(healthOf(started).reason!, /NOSPACE/);
  await engine.commit({ then: [{ table: lock.record.table, key: lock.record.key }] });
  assert.deepEqual((await engine.read(lock.record.table)).entries, []);
});

etcdTest(
  "the NOSPACE alarm is followed, also where only root may read the status",
  async (version) => {
    await using server = await EtcdServer.start({ version });
    let isReserved = false;
    await using proxy = proxyTo(
      server,
      (method) =>
        isReserved && method.startsWith("maintenance/")
          ? Response.json({ code: 7, message: "etcdserver: permission denied" }, { status: 403 })
          : undefined,
    );
    using http = await HttpClient.open(host, {}, "/");
    await using space = new SpaceMonitor(
      host,
      new EtcdClient({ host, http, endpoints: [proxy.endpoint] }),
    );
    const { header } = await server.call("maintenance/status", {});
    for (const reserved of [false, true]) {
      const alarm = { memberID: header.member_id, alarm: "NOSPACE" };
      await server.call("maintenance/alarm", { ...alarm, action: "ACTIVATE" });
      await space.check(never);
      isReserved = reserved;
      await space.check(never).catch(() => {});
      assert.equal(space.health().status, "degraded");
      await server.call("maintenance/alarm", { ...alarm, action: "DEACTIVATE" });
      await space.check(never);
      assert.equal(space.health().status, "healthy");
    }
    await using started = await start(proxy.endpoint);
    const { voters, spare, term } = await started.value.status();
    assert.deepEqual([voters, spare, term > 0], [["m0"], 0, true]);
  },
);

etcdTest("compaction keeps the history since its previous run", async (version) => {
  await using server = await EtcdServer.start({ version });
  using http = await HttpClient.open(host, {}, "/");
  const client = new EtcdClient({ host, http, endpoints: [server.endpoint] });
  await using first = new Compactor(host, client, "/", 3_600_000);
  await using second = new Compactor(host, client, "/", 3_600_000);
  for (const values of ["ab", "cd"]) {
    for (const value of values) await server.put("/k", value);
    for (const it of [first, second]) await it.run(never);
  }
  const at = (revision: number) => server.call("kv/range", { key: toEtcd("/k"), revision });
  await assert.rejects(at(2), /compacted/);
  assert.equal(atob((await at(3)).kvs[0].value), "b");
});

etcdTest(
  "many watches of a table share a stream, and each hears only of its range",
  async (version) => {
    await using server = await EtcdServer.start({ version });
    await using started = await start(server.endpoint);
    const engine = started.value;
    await using stack = new AsyncDisposableStack();
    const keys = Array.from({ length: 60 }, (_, i) => `k${i}`);
    const watches = keys.map((key) => stack.use(watch(engine, { key })));
    const next = () => Promise.all(watches.map((it) => it.next()));
    assert.deepEqual(await next(), keys.map(() => "view"));
    await engine.commit({ then: keys.map((it) => put(it)) });
    assert.deepEqual(await next(), keys.map((it) => `change ${it}`));
    const metrics = await (await fetch(`${server.endpoint}/metrics`)).text();
    assert.match(metrics, /^etcd_debugging_mvcc_watcher_total 5$/m);

    const late = stack.use(watch(engine, { prefix: "k59" }));
    assert.equal(await late.next(), "view k59");
    await engine.commit({ then: [{ table, key: "k58" }, { table, key: "k59" }, put("k590")] });
    assert.equal(await late.next(), "change -k59 k590");
    assert.equal(await watches[58].next(), "change -k58");
  },
);

etcdTest("watches whose changes were compacted get a new view", async (version) => {
  await using server = await EtcdServer.start({ version });
  await server.put("/mycnet/test/coordination/t/gone", "x");
  let isCut = true;
  await using proxy = proxyTo(
    server,
    (method) =>
      isCut && method === "watch" ? Response.json({ code: 14, message: "no leader" }) : undefined,
  );
  await using started = await start(proxy.endpoint);
  await using stack = new AsyncDisposableStack();
  stack.defer(() => server.child[Symbol.asyncDispose]()); // Ends the streams of the proxy.
  const watches = Array.from({ length: 6 }, () => stack.use(watch(started.value)));
  const next = () => Promise.all(watches.map((it) => it.next()));
  assert.deepEqual(await next(), watches.map(() => "view gone"));
  await server.put("/other", "x");
  const { header } = await server.call("kv/deleterange", {
    key: toEtcd("/mycnet/test/coordination/t/gone"),
  });
  await server.call("kv/compaction", { revision: header.revision, physical: true });
  isCut = false;
  assert.deepEqual(await next(), watches.map(() => "view"));
});

etcdTest(
  "more writes than --max-txn-ops commit at one revision, or not at all",
  async (version) => {
    await using server = await EtcdServer.start({ version });
    await using started = await start(server.endpoint);
    const engine = started.value;
    for (const [count, bound] of [[127, true], [128, true], [256, false]] as const) {
      const then = Array.from({ length: count }, (_, i) => ({ ...put(`${i}`), bound }));
      const before = await engine.read(table);
      const refused = await engine.commit({ if: [{ table, key: "0", revision: 999 }], then });
      assert.equal(refused.held, false);
      assert.deepEqual((await engine.read(table)).entries, before.entries);
      const { revision } = await engine.commit({ then });
      const { entries } = await engine.read(table);
      assert.deepEqual(entries.map((it) => it.revision), Array(count).fill(revision));
    }
  },
);

etcdTest("many writes fit beside many comparisons", async (version) => {
  await using server = await EtcdServer.start({ version });
  await using started = await start(server.endpoint);
  const sizes = [[80, 160, false], [125, 250, false], [128, 128, false], [80, 160, true]] as const;
  for (const [round, [comparisons, writes, bound]] of sizes.entries()) {
    const keys = Array.from({ length: writes }, (_, i) => `${round}/${i}`);
    const absent = keys.slice(0, comparisons).map((key) => ({ table, key, revision: 0 }));
    const transaction = { if: absent, then: keys.map((key) => ({ ...put(key), bound })) };
    assert.equal((await started.value.commit(transaction)).held, true);
    assert.equal((await started.value.commit(transaction)).held, false);
    const { entries } = await started.value.read(table, { prefix: `${round}/` });
    assert.equal(entries.length, writes);
  }
});

etcdTest("reads leave out a store's expired keys, among few or many", async (version) => {
  await using server = await EtcdServer.start({ version });
  await using started = await start(server.endpoint);
  const engine = started.value;
  const store = "store/codes";
  const write = (keys: readonly string[], at: number) =>
    engine.commit({
      then: keys.flatMap((key) => [
        { ...put(key), table: store },
        expiryWrite({ table: store, key, at }),
      ]),
    });
  const keysOf = async (query: TableQuery) =>
    (await engine.read(store, query)).entries.map((it) => it.key);
  await write(["a", "b", "c", "d"], Date.now() - 1);
  await write(["e", "f"], Date.now() + 3_600_000);
  await engine.commit({ then: [{ ...put("d"), table: store }] });
  for (const others of [0, 300]) {
    for (let at = 0; at < others; at += 50) {
      await write(Array.from({ length: 50 }, (_, it) => `z${at + it}`), Date.now() - 1);
    }
    assert.deepEqual(await keysOf({ key: "a" }), []);
    assert.deepEqual(await keysOf({ key: "e" }), ["e"]);
    assert.deepEqual(await keysOf({ order: "key", limit: 2 }), ["d", "e"]);
    assert.deepEqual(await keysOf({ order: "key" }), ["d", "e", "f"]);
  }
});
