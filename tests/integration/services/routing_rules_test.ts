/** Routing rules on real processes with certificates, set by the CLI and obeyed by the gateway. */
import assert from "node:assert/strict";
import { clusterTest } from "../../harness/leaks.ts";
import { freePort } from "../../harness/ports.ts";
import { mycnetAt } from "../../harness/cluster_cli.ts";
import { ask, logged, TestCluster } from "../../harness/cluster.ts";

const rules = [
  {
    name: "acme",
    match: { metadata: { client: "token:acme" } },
    to: [{ tags: { tenant: "acme" } }],
  },
  {
    name: "canary",
    to: [{ nodeMetadata: { track: "canary" }, percent: 30 }],
    sticky: { header: "x-user" },
  },
];
const tokens = { acme: { token: "a".repeat(32) }, other: { token: "o".repeat(32) } };

clusterTest(
  "rules that an operator sets apply at the gateway of a node that starts later",
  async () => {
    await using cluster = await TestCluster.create([
      { id: "full", type: "sclerotia" },
      { id: "pinned", type: "rhizomorph", tags: { tenant: "acme" } },
      { id: "canary", type: "rhizomorph" },
    ]);
    // So that a busy machine makes nobody look ill.
    const peers = { healthCheck: { timeout: "20s", maxLatency: "20s" } };
    const bindAddress = `127.0.0.1:${freePort()}`;
    const gateway = { bindAddress, services: ["greeter"], tokens, requireAuthorize: false };
    await cluster.declare("full", [], { plugins: { peers } });
    await cluster.declare("pinned", ["full"], { plugins: { peers } });
    // Its own word that it is the tenant's must not count.
    const node = { metadata: { track: "canary", tenant: "acme" } };
    const plugins = { peers, "public-gateway": gateway };
    await cluster.declare("canary", ["full"], { node, plugins });
    const route = (node: string, ...args: string[]) =>
      mycnetAt(cluster, node, "route", "greeter", ...args);
    const post = (client: keyof typeof tokens, headers: Record<string, string> = {}) =>
      fetch(`http://${bindAddress}/services/greeter/who`, {
        method: "POST",
        headers: {
          "authorization": `Bearer ${tokens[client].token}`,
          "content-type": "application/json",
          "mycnet-timeout": "60s",
          ...headers,
        },
        body: "{}",
      });
    const who = async (...args: Parameters<typeof post>) =>
      `${await (await post(...args)).json()}`.split("@")[0];

    await using _full = await cluster.start("full");
    await Deno.writeTextFile(
      `${cluster.folder}/rules.json`,
      `// As in deno.json.\n${JSON.stringify(rules).slice(0, -1)},]`,
    );
    const set = await route("full", "--set-rules", "rules.json");
    assert.match(set, /^0 [^]*30% .*canary; 70% next/);
    assert.match(set, /No server has nodeMetadata.track=canary now/);
    assert.match(await route("full", "--explain", "--method", "woh"), /^1 No node .* method "woh"/);
    await using pinned = await cluster.start("pinned");
    await using canary = await cluster.start("canary");
    for (const node of ["full", "pinned"]) {
      const headers = {
        "content-type": "application/json",
        "mycnet-node": node,
        "mycnet-timeout": "60s",
      };
      const answer = await ask(canary, "/services/greeter/who", {
        method: "POST",
        headers,
        body: "{}",
      });
      assert.match(await answer.json(), new RegExp(`^${node}@`));
    }

    const users = Array.from({ length: 20 }, (_, at) => ({ "x-user": `user-${at}` }));
    const answers = await Promise.all(users.map((it) => who("other", it)));
    assert.deepEqual(new Set(answers), new Set(["full", "canary"]));
    assert.deepEqual(await Promise.all(users.map((it) => who("other", it))), answers);
    for (const user of users) assert.equal(await who("acme", user), "pinned");
    for (const forged of [{ "mycnet-meta-client": "token:acme" }, { "mycnet-node": "pinned" }]) {
      assert.equal((await (await post("other", forged)).json()).code, "invalid_argument");
    }
    assert.match(
      await (await ask(canary, "/metrics")).text(),
      /^mycnet_routing_calls_total\{.*rule="acme",destination="tags.tenant=acme"\} 20$/m,
    );

    const header = `x-user=user-${answers.indexOf("canary")}`;
    const explained = await route("full", "--explain", "--header", header);
    assert.match(explained, /Rule "canary" sends this call to nodeMetadata.track=canary/);
    assert.match(explained, /^pinned +excluded .*it does not have nodeMetadata.track=canary$/m);
    assert.match(await route("pinned", "--clear-rules"), /^4 .*only a full node/);
    assert.match(await route("full", "--set-rules", '[{"name":"a","to":[]}]'), /^[12] .*rules.*to/);

    await pinned[Symbol.asyncDispose]();
    const refused = await post("acme", { "mycnet-timeout": "300ms" });
    assert.doesNotMatch(await refused.text(), /tenant|pinned/);
    assert.ok(refused.status >= 503, `${refused.status}`);
    assert.match(await route("full", "--clear-rules"), /^0 /);
    assert.match(await who("acme"), /^(full|canary)$/);

    const beta = { name: "beta", match: { headers: { "x-beta": "1" } }, to: [{ version: 7 }] };
    const services = { routes: { greeter: { rules: [beta] } } };
    await cluster.declare("canary", ["full"], { node, plugins: { ...plugins, services } });
    await logged(canary, "Reloaded the configuration");
    const unserved = await post("other", { "x-beta": "1", "mycnet-timeout": "300ms" });
    assert.equal((await unserved.json()).code, "unavailable");
  },
);
