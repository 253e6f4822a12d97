import assert from "node:assert/strict";
import type { Coordination } from "../../../core/contracts/coordination.ts";
import { etcdPrefix, toEtcd } from "../../shared/etcd/client.ts";
import { coordinationConformance } from "../../../tests/conformance/coordination.ts";
import { EtcdServer, etcdTest, etcdVersions } from "../../../tests/harness/etcd.ts";
import { tempFolder } from "../../../tests/harness/processes.ts";
import { testSettings } from "../../../tests/harness/settings.ts";
import { startPlugin } from "../../../tests/harness/start_plugin.ts";
import plugin from "./etcd.ts";

for (const version of etcdVersions()) {
  coordinationConformance({
    name: `etcd-coordination on ${version.name}`,
    missing: version.missing,
    async start() {
      const server = await EtcdServer.start({ version });
      const engine = () =>
        startPlugin<Coordination>(plugin, {
          config: server.config,
          needs: { settings: testSettings() },
        });
      const [a, b] = [await engine(), await engine()];
      return {
        a: a.value,
        b: b.value,
        stopA: () => a[Symbol.asyncDispose](),
        async [Symbol.asyncDispose]() {
          await a[Symbol.asyncDispose]();
          await b[Symbol.asyncDispose]();
          await server[Symbol.asyncDispose]();
        },
      };
    },
  });
}

Deno.test("whoever waits for a lease of a silent etcd waits no longer than he said", async () => {
  using silent = Deno.listen({ hostname: "127.0.0.1", port: 0 });
  await using engine = await startPlugin<Coordination>(plugin, {
    config: { endpoints: [`http://127.0.0.1:${silent.addr.port}`] },
    needs: { settings: testSettings() },
  });
  const patient = engine.value.lease().catch(() => "patient");
  const hasty = engine.value.lease({ timeout: 1 }).catch(() => "hasty");
  assert.equal(await Promise.race([patient, hasty]), "hasty");
});

etcdTest("a watch that breaks as soon as it is confirmed misses nothing", async (version) => {
  await using server = await EtcdServer.start({ version });
  const begins: string[] = [];
  const again = new AbortController();
  await using proxy = Deno.serve({ hostname: "127.0.0.1", port: 0, onListen() {} }, async (it) => {
    const [{ pathname }, body] = [new URL(it.url), await it.text()];
    if (pathname !== "/v3/watch") {
      return await fetch(server.endpoint + pathname, { method: "POST", body });
    }
    if (begins.push(JSON.parse(body).create_request.start_revision) === 2) again.abort();
    return new Response('{"result":{"header":{"revision":"99"},"created":true}}\n');
  });
  await using engine = await startPlugin<Coordination>(plugin, {
    config: { endpoints: [`http://127.0.0.1:${proxy.addr.port}`] },
    // A client node starts no watches of its own.
    needs: { settings: testSettings({ type: "hyphae" }) },
  });
  await Array.fromAsync(engine.value.watch("t", again.signal));
  assert.ok(Number(begins[1]) <= Number(begins[0]));
});

etcdTest("a member of etcd that is gone leaves one loss fewer to survive", async (version) => {
  await using stack = new AsyncDisposableStack();
  const members = await EtcdServer.startThree(stack, version);
  await using engine = await startPlugin<Coordination>(plugin, {
    config: { endpoints: members.map((it) => it.endpoint) },
    needs: { settings: testSettings() },
  });
  assert.equal((await engine.value.status()).spare, 1);
  await members[0].child[Symbol.asyncDispose]();
  assert.equal((await engine.value.status()).spare, 0);
});

etcdTest(
  "a request for a lock that reaches etcd after it was taken back leaves nothing",
  async (version) => {
    await using server = await EtcdServer.start({ version });
    let late: object | undefined;
    await using proxy = Deno.serve(
      { hostname: "127.0.0.1", port: 0, onListen() {} },
      async (it) => {
        const [method, body] = [it.url.split("/v3/")[1], await it.json()];
        if (method !== "kv/txn" || late) return Response.json(await server.call(method, body));
        late = body;
        return Response.json({ error: "etcdserver: request timed out", code: 14 });
      },
    );
    await using started = await startPlugin<Coordination>(plugin, {
      config: { endpoints: [`http://127.0.0.1:${proxy.addr.port}`] },
      // A client node starts no watches, which this proxy could not forward.
      needs: { settings: testSettings({ type: "hyphae" }) },
    });
    const [engine, table] = [started.value, "lock/a"];
    const ask = (key: string) =>
      engine.commit({ then: [{ table, key, value: Uint8Array.of(1), bound: true }] });
    await assert.rejects(ask("first"), { code: "no_quorum" });
    await engine.commit({ then: [{ table, key: "first" }] });
    await server.call("kv/txn", late!);
    assert.equal((await ask("second")).held, true);
    assert.deepEqual((await engine.read(table)).entries.map((it) => it.key), ["second"]);
  },
);

etcdTest(
  "the role of the guide keeps a node from the runtime's tables, and from no other",
  async (version) => {
    await using server = await EtcdServer.start({ version });
    await using folder = await tempFolder();
    const [passwordPath, password] = [`${folder.path}/password`, "a-secret-of-ours"];
    await Deno.writeTextFile(passwordPath, password);
    for (const name of ["root", "others"]) {
      await server.call("auth/user/add", { name, password });
      await server.call("auth/role/add", { name });
      await server.call("auth/user/grant", { user: name, role: name });
    }
    const guide = await Deno.readTextFile(
      new URL("../../../docs/operations/etcd.md", import.meta.url),
    );
    const lines = guide.replaceAll("$P", guide.match(/^P=(\S+)/m)![1]);
    for (
      const [, name, right, from, to] of lines.matchAll(/grant-permission (\S+) (\S+) (\S+) (\S+)/g)
    ) {
      const range = to === "--prefix"
        ? etcdPrefix(from)
        : { key: toEtcd(from), range_end: toEtcd(to) };
      await server.call("auth/role/grant", {
        name,
        perm: { permType: right.toUpperCase(), ...range },
      });
    }
    await server.call("auth/enable", {});
    await using engine = await startPlugin<Coordination>(plugin, {
      config: { ...server.config, username: "others", passwordPath },
      needs: { settings: { ...testSettings(), cluster: "local" } },
    });
    const write = (table: string) =>
      engine.value.commit({ then: [{ table, key: "x", value: Uint8Array.of(1), bound: true }] });
    for (const table of ["cron", "election/a", "election/z", "lock/a", "store/a"]) {
      await write(
        table,
      );
    }
    for (const table of ["spores", "election/spores.seed", "memory", "recovery"]) {
      await assert.rejects(write(table), { code: "permission_denied" });
      await engine.value.read(table);
    }
  },
);
