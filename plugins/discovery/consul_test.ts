import assert from "node:assert/strict";
import {
  discoveryServerTests,
  hastyHost,
  healthOf,
  serverTest,
  untilHealth,
  untilListed,
} from "../../tests/conformance/discovery.ts";
import { ConsulAgent, consulMissing } from "../../tests/harness/consul.ts";
import { clusterTest } from "../../tests/harness/leaks.ts";
import { tempFolder } from "../../tests/harness/processes.ts";
import { testSettings } from "../../tests/harness/settings.ts";
import { startPlugin } from "../../tests/harness/start_plugin.ts";
import consul from "./consul.ts";

// Consul is in no current Debian, so these tests alone may be left out where others must run.
const subject = { name: "consul", missing: consulMissing(), optional: true };

discoveryServerTests({ ...subject, plugin: consul, start: () => ConsulAgent.start() });

const start = (config: object) =>
  startPlugin(consul, { config, needs: { settings: testSettings() }, host: hastyHost() });

serverTest(
  subject,
  "shows its token where it must, says when it lacks one, and never tells it",
  async () => {
    const secret = "7f2c1a52-0d6e-4d0c-9c54-3a1c0f8e5d11";
    await using agent = await ConsulAgent.start({
      acl: { enabled: true, default_policy: "deny", tokens: { master: secret, agent: secret } },
    });
    await using folder = await tempFolder();
    const tokenPath = `${folder.path}/consul.token`;
    await Deno.writeTextFile(tokenPath, `${secret}\n`);
    await using without = await start(agent.config);
    await using refused = await without.value.register({
      id: "b",
      addresses: ["tls://127.0.0.3:7000"],
    });
    assert.match(
      healthOf(without).reason!,
      /this node has not been registered with consul .*Permission denied.*tokenPath/,
    );
    await using a = await start({ ...agent.config, tokenPath });
    await using _known = await a.value.register({ id: "a", addresses: ["tls://127.0.0.2:7000"] });
    await untilListed(a.value, "127.0.0.2:7000");
    assert.deepEqual(healthOf(a), { status: "healthy" });
    assert.doesNotMatch(JSON.stringify([a.lines, without.lines]), new RegExp(secret));
    void refused;
  },
);

serverTest(subject, "is degraded while its token cannot see its own registration", async () => {
  const master = "7f2c1a52-0d6e-4d0c-9c54-3a1c0f8e5d11";
  await using agent = await ConsulAgent.start({
    acl: { enabled: true, default_policy: "deny", tokens: { master, agent: master } },
  });
  const put = async (path: string, body: object) =>
    JSON.parse(await agent.put(path, body, { "x-consul-token": master }));
  const policy = { Name: "nodes", Rules: 'service "mycnet" { policy = "write" }' };
  const { ID } = await put("acl/policy", policy);
  const { SecretID } = await put("acl/token", { Policies: [{ ID }] });
  await using folder = await tempFolder();
  const tokenPath = `${folder.path}/consul.token`;
  await Deno.writeTextFile(tokenPath, SecretID);
  await using a = await startPlugin(consul, {
    config: { ...agent.config, tokenPath },
    needs: { settings: testSettings() },
    host: { now: () => performance.now() * 100 },
  });
  await using _known = await a.value.register({ id: "a", addresses: ["tls://127.0.0.2:7000"] });
  await untilHealth(a, /(does not list this node's own registration|hides instances).*node:read/);

  const Rules = `${policy.Rules}\nnode_prefix "" { policy = "read" }`;
  await put(`acl/policy/${ID}`, { ...policy, Rules });
  // A change of the service ends the blocking query.
  await agent.put("agent/service/register", { Name: "mycnet", Tags: ["test"] }, {
    "x-consul-token": master,
  });
  await untilHealth(a, "healthy");
});

clusterTest("consul uses a list that ACLs have filtered, and reports it", async () => {
  let isFiltered = true;
  await using server = Deno.serve(
    { port: 0, hostname: "127.0.0.1", onListen() {} },
    () =>
      Response.json([{ Service: { ID: "c", Port: 7000, Address: "127.0.0.2" } }], {
        headers: isFiltered ? { "X-Consul-Results-Filtered-By-ACLs": "true" } : {},
      }),
  );
  await using found = await start({ address: `http://127.0.0.1:${server.addr.port}` });
  await untilListed(found.value, "127.0.0.2:7000");
  await untilHealth(found, /hides instances because of ACLs.*node:read/);
  assert.match(JSON.stringify(found.lines), /list is incomplete/);
  isFiltered = false;
  await untilHealth(found, "healthy");
});

clusterTest("consul trusts no index that is none, or goes back", async () => {
  const asked: (string | null)[] = [];
  const enough = Promise.withResolvers<void>();
  const indices = ["7", "3", "0", "nonsense", "9"];
  await using server = Deno.serve({ port: 0, hostname: "127.0.0.1", onListen() {} }, (request) => {
    const index = indices[asked.length] ?? "9";
    asked.push(new URL(request.url).searchParams.get("index"));
    if (asked.length > indices.length) enough.resolve();
    return new Response("[]", { headers: { "x-consul-index": index } });
  });
  await using _found = await start({ address: `http://127.0.0.1:${server.addr.port}` });
  await enough.promise;
  assert.deepEqual(asked.slice(0, 6), ["0", "7", "0", "1", "1", "9"]);
});

clusterTest("consul is blind, and no more than that, where something else answers", async () => {
  for (const answer of ["<html>", "{}", "null", ""]) {
    await using server = Deno.serve(
      { port: 0, hostname: "127.0.0.1", onListen() {} },
      () => new Response(answer),
    );
    await using found = await start({ address: `http://127.0.0.1:${server.addr.port}` });
    await untilHealth(found, /is not a Consul agent: check the address/);
  }
  const odd = [null, 7, {}, { Service: null }, { Service: { ID: "a", Port: -1, Address: {} } }, {
    Service: { ID: "b", Meta: { id: "B b", addresses: 7 } },
  }, { Service: { ID: "c", Port: 7000, Address: "127.0.0.2" } }];
  await using server = Deno.serve(
    { port: 0, hostname: "127.0.0.1", onListen() {} },
    () => Response.json(odd),
  );
  await using found = await start({ address: `http://127.0.0.1:${server.addr.port}` });
  await untilListed(found.value, "127.0.0.2:7000");
});

clusterTest("consul names the setting that is wrong, and what would be right", async () => {
  const cases: [object, RegExp][] = [
    [{ address: "127.0.0.1:8500" }, /^address: must be an http:\/\/ or https:\/\//],
    [{ service: "my cnet" }, /^service: must be a DNS label/],
    [{ tokenPath: "/none" }, /^tokenPath: .*use a file that/],
    [{ tokenEnv: "MYCNET_NONE" }, /^tokenEnv: the environment variable MYCNET_NONE is not set/],
  ];
  for (const [config, message] of cases) await assert.rejects(start(config), { message });
});
