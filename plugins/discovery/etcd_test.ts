import assert from "node:assert/strict";
import {
  discoveryServerTests,
  hastyHost,
  healthOf,
  untilHealth,
  untilListed,
} from "../../tests/conformance/discovery.ts";
import { EtcdServer, etcdTest, etcdVersions } from "../../tests/harness/etcd.ts";
import { testAuthority } from "../../tests/harness/test_ca.ts";
import { clusterTest } from "../../tests/harness/leaks.ts";
import { tempFolder } from "../../tests/harness/processes.ts";
import { testSettings } from "../../tests/harness/settings.ts";
import { startPlugin } from "../../tests/harness/start_plugin.ts";
import { waitFor } from "../../tests/harness/wait.ts";
import etcd from "./etcd.ts";

for (const version of etcdVersions()) {
  discoveryServerTests({
    name: `etcd ${version.name}`,
    missing: version.missing,
    plugin: etcd,
    start: () => EtcdServer.start({ version }),
  });
}

const start = (config: object) =>
  startPlugin(etcd, { config, needs: { settings: testSettings() }, host: hastyHost() });

etcdTest("finds three thousand nodes, and leaves out what makes no sense", async (version) => {
  await using server = await EtcdServer.start({ version });
  const all = Array.from({ length: 3000 }, (_, i) => `127.1.${i >> 8}.${i & 255}:7000`);
  for (let i = 0; i < all.length; i += 100) {
    const success = all.slice(i, i + 100).map((address, at) => {
      const id = `n${i + at}`;
      const value = JSON.stringify({ id, addresses: [`tls://${address}`] });
      return {
        request_put: { key: btoa(`/mycnet/test/${id}/1`), value: btoa(value) },
      };
    });
    await server.call("kv/txn", { success });
  }
  await server.put("/mycnet/test/odd/1", "{");
  await server.put("/mycnet/test/odd/2", '{"id": "odd", "addresses": ["nowhere"]}');
  await server.put("/mycnet/test/odd/3", '{"id": "n1", "addresses": ["tls://6.6.6.6:7000"]}');
  await using found = await start(server.config);
  await untilListed(found.value, all.sort().join(" "));
});

etcdTest("writes its key again after it was deleted", async (version) => {
  await using server = await EtcdServer.start({ version });
  await using a = await start(server.config);
  await using _known = await a.value.register({ id: "a", addresses: ["tls://127.0.0.2:7000"] });
  await untilListed(a.value, "127.0.0.2:7000");
  const range = { key: btoa("/mycnet/"), range_end: btoa("/mycnet0") };
  const { deleted } = await server.call("kv/deleterange", range);
  assert.equal(deleted, "1");
  // Asked of etcd: the key may be back before any list shows that it was gone.
  await waitFor("the key", () => server.call("kv/range", range), ({ count }) => count === "1");
  await untilListed(a.value, "127.0.0.2:7000");
});

etcdTest(
  "logs in with a password out of a file, again when it must, and never tells it",
  async (version) => {
    await using server = await EtcdServer.start({ version });
    await using folder = await tempFolder();
    const passwordPath = `${folder.path}/password`;
    const password = "a-secret-of-ours";
    await server.call("auth/user/add", { name: "root", password });
    await server.call("auth/role/add", { name: "root" });
    await server.call("auth/user/grant", { user: "root", role: "root" });
    await server.call("auth/enable", {});
    await Deno.writeTextFile(passwordPath, "wrong-secret\n");
    const config = { ...server.config, username: "root", passwordPath };
    await using a = await start(config);
    const known = a.value.register({ id: "a", addresses: ["tls://127.0.0.2:7000"] });
    await untilHealth(a, /authentication failed/);
    await Deno.writeTextFile(passwordPath, `${password}\n`);
    await untilListed(a.value, "127.0.0.2:7000");
    await server.child.kill();
    await server.restart(); // It remembers keys and users, and nobody's login.
    await using b = await start(config);
    await using _second = await b.value.register({ id: "b", addresses: ["tls://127.0.0.3:7000"] });
    await untilListed(a.value, "127.0.0.2:7000 127.0.0.3:7000");
    await (await known)[Symbol.asyncDispose]();
    await untilListed(b.value, "127.0.0.3:7000");
    assert.doesNotMatch(JSON.stringify([a.lines, b.lines, healthOf(a)]), /secret/);
  },
);

etcdTest(
  "is asked over TLS by who has a certificate, under an authority of one's own",
  async (version) => {
    await using authority = await testAuthority(["etcd", "client"]);
    const { stateDir } = authority;
    const certificate = (id: string) => ({
      certPath: `${stateDir}/nodes/${id}/cert.pem`,
      keyPath: `${stateDir}/nodes/${id}/key.pem`,
    });
    const caCertPath = `${stateDir}/ca.pem`;
    await using server = await EtcdServer.start({
      version,
      tls: { ...certificate("etcd"), caCertPath },
    });
    const config = { ...server.config, caCertPath };
    await using anonymous = await start(config);
    await untilHealth(anonymous, /cannot be asked/);
    await using a = await start({ ...config, ...certificate("client") });
    await using _known = await a.value.register({ id: "a", addresses: ["tls://127.0.0.2:7000"] });
    await untilListed(a.value, "127.0.0.2:7000");

    await using before = await testAuthority([]);
    const rotated = `${before.stateDir}/ca.pem`;
    await using b = await start({ ...config, ...certificate("client"), caCertPath: rotated });
    await untilHealth(b, /cannot be asked/);
    await Deno.copyFile(caCertPath, rotated);
    await untilListed(b.value, "127.0.0.2:7000");
  },
);

clusterTest("etcd is blind, and no more than that, where something else answers", async () => {
  const answers = [
    "<html>",
    "{}",
    "[]",
    "null",
    '{"header": {"revision": "5"}, "kvs": 7}',
    '{"header": {}, "kvs": [{"key": {}}]}',
    '{"error": {"message": {}}}',
  ];
  for (const answer of answers) {
    await using server = Deno.serve(
      { port: 0, hostname: "127.0.0.1", onListen() {} },
      () => new Response(answer),
    );
    await using found = await start({ endpoints: [`http://127.0.0.1:${server.addr.port}`] });
    await using _known = await found.value.register({ id: "a", addresses: ["tls://h:1"] });
    await untilHealth(found, /no response from etcd at http:/);
  }
});

etcdTest("is followed again, whatever stood in its place for a while", async (version) => {
  for (const body of ['{"header": {}}', '{"header": {"revision": "-7"}, "kvs": []}']) {
    await using server = await EtcdServer.start({ version });
    await server.put("/mycnet/test/a/1", '{"id": "a", "addresses": ["tls://127.0.0.2:7000"]}');
    let lies = 3;
    await using between = Deno.serve(
      { port: 0, hostname: "127.0.0.1", onListen() {} },
      async (request) => {
        if (lies-- > 0) return new Response(body);
        const { pathname } = new URL(request.url);
        const { method, signal } = request;
        return await fetch(server.endpoint + pathname, {
          method,
          signal,
          body: await request.text(),
        });
      },
    );
    await using found = await start({ endpoints: [`http://127.0.0.1:${between.addr.port}/`] });
    await untilListed(found.value, "127.0.0.2:7000");
  }
});

clusterTest("etcd names the setting that is wrong, and what would be right", async () => {
  const cases: [object, RegExp][] = [
    [{ endpoints: ["10.0.0.5:2379"] }, /^endpoints\.0: must be an http:\/\/ or https:\/\//],
    [{ endpoints: ["http://me:secret@h:1"] }, /^endpoints\.0: .*without credentials/],
    [{ prefix: "/mycnet" }, /^prefix: must end with a slash/],
    [{ username: "me" }, /^username: requires a password: .*passwordPath/],
    [{ username: "me", passwordPath: "/none" }, /^passwordPath: .*use a file that/],
    [{ username: "me", passwordEnv: "MYCNET_NONE" }, /^passwordEnv: .*MYCNET_NONE is not set/],
    [{ caCertPath: "/none" }, /^caCertPath: .*use a file that/],
    [{ certPath: "/none" }, /^keyPath: certPath and keyPath must be set together/],
  ];
  for (const [config, message] of cases) await assert.rejects(start(config), { message });
  const parsed = etcd.parse({
    endpoints: ["https://etcd.example"],
    passwordPath: "etcd.password",
    passwordEnv: "P",
  });
  assert.ok(parsed.ok);
  assert.deepEqual(etcd.permissions(parsed.value), {
    net: ["etcd.example:443"],
    read: ["etcd.password"],
    env: ["P"],
  });
});

etcdTest("does not download the tables of etcd-coordination", async (version) => {
  await using server = await EtcdServer.start({ version });
  // More than a mirror holds.
  for (let i = 0; i < 13; i++) {
    await server.put(`/mycnet/test/coordination/store%2Fa/${i}`, "x".repeat(1_400_000));
  }
  for (const [i, id] of ["a", "coordination", "coordination0", "z"].entries()) {
    await server.put(
      `/mycnet/test/${id}/9`,
      JSON.stringify({ id, addresses: [`tls://h:${i + 1}`] }),
    );
  }
  await using found = await startPlugin(etcd, {
    config: server.config,
    needs: { settings: testSettings() },
  });
  await untilListed(found.value, "h:1 h:2 h:3 h:4");
});
