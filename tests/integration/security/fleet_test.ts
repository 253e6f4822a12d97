/** What a fleet's shared token, a device's certificate and a monitoring token do not give. */
import assert from "node:assert/strict";
import { z } from "zod";
import { createHost } from "../../../core/kernel/real_host.ts";
import { peers } from "../../../core/mod.ts";
import { createNode, defineService } from "../../../mod.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { testAuthority } from "../../harness/test_ca.ts";
import { waitFor } from "../../harness/wait.ts";
import { invite, Machine } from "../joining/fixture.ts";

function start({ stateDir }, node, plugins) {
  return createNode({
    config: false,
    host: createHost({ log() {} }),
    node: { stateDir, bindAddress: "127.0.0.1:0", ...node },
    plugins: { admin: false, swim: false, "http-gateway": false, prometheus: false, ...plugins },
  });
}

clusterTest("a shared token does not take an id that the policy names", async () => {
  await using authority = await testAuthority(["hub"]);
  const policy = { allow: [{ nodes: ["reports"], read: ["sessions"] }] };
  await using hub = await start(authority, { id: "hub" }, { policy });
  const type = "rhizomorph";
  const { read: shared } = await invite(hub, { type, uses: 5 });
  await assert.rejects(new Machine("reports").join(shared, true), {
    code: "permission_denied",
    message: /the policy names the node "reports"/,
  });
  assert.notEqual((await new Machine("reports").join(shared)).id, "reports");
  assert.equal((await new Machine("meter-1").join(shared, true)).id, "meter-1");
  const { read: own } = await invite(hub, { type, node: "reports" });
  assert.equal((await new Machine("reports").join(own, true)).id, "reports");
});

clusterTest("a certificate's tag confines a device, whatever its metadata say", async () => {
  const methods = { read: { input: z.void(), output: z.string() } };
  const meter = defineService("meter", { version: 1, methods });
  const billing = defineService("billing", { version: 1, methods });
  const tags = { role: "meter" };
  const type = "rhizomorph";
  await using authority = await testAuthority(["hub"]);
  await authority.issue([{ id: "device", type, tags }]);
  const policy = { allow: [{ tags, only: true, serve: ["meter"] }] };
  await using hub = await start(authority, { id: "hub" }, { policy });
  await using device = await start(authority, { id: "device", type, metadata: { role: "x" } }, {});
  for (const node of [hub, device]) node.serve(billing, { read: () => node.id });
  device.serve(meter, { read: () => device.id });
  await device.cluster.join([hub.addresses[0]]);

  const offered = () => hub.services().find((it) => it.node === "device")?.services ?? [];
  const services = await waitFor("the device's record", offered, (it) => it.length > 0);
  assert.deepEqual(services.map((it) => it.name), ["meter"]);
  assert.equal(await hub.client(meter).read(), "device");
  assert.deepEqual(hub.get(peers).get("device")?.certificateTags, tags);
  await assert.rejects(device.client(billing).read(undefined, { node: "hub" }), {
    code: "permission_denied",
    message: /add "call": \["billing\/read"\]/,
  });
});

clusterTest("only a token that may operate sees a latent value", async () => {
  await using authority = await testAuthority(["hub"]);
  const path = (name) => `${authority.stateDir}/${name}.token`;
  const tokens = {
    monitoring: { tokenPath: path("monitoring") },
    deploy: { tokenPath: path("deploy"), scope: "operate" },
  };
  const admin = { bindAddress: "127.0.0.1:0", tokens };
  await using hub = await start(authority, { id: "hub" }, { admin });
  await hub.store("settings", z.string(), { tier: "latent" }).set("door", "open sesame");
  const explain = async (name) => {
    const headers = { authorization: `Bearer ${(await Deno.readTextFile(path(name))).trim()}` };
    const url = `${hub.adminAddress}/api/v1/spores/explain?subject=settings`;
    return await (await fetch(url, { headers })).text();
  };
  assert.match(await explain("monitoring"), /permission_denied/);
  assert.match(await explain("deploy"), /open sesame/);
});
