// Release 2 ignores routing rules, but stores them and passes them on.
import assert from "node:assert/strict";
import { ask, running, type RunningProcess, TestCluster } from "../harness/cluster.ts";
import { nodeArguments, startDeno } from "../harness/processes.ts";
import { Runtime } from "./runtimes.ts";

Deno.test("release 2 relays routing rules, and serves calls by its tags", async () => {
  await using release = await Runtime.of(2);
  await using cluster = await TestCluster.create([
    { id: "old", type: "sclerotia", tags: { tenant: "acme" } },
    { id: "full", type: "sclerotia" },
    { id: "late", type: "rhizomorph" },
  ]);
  const greeter = { use: `${release.path}tests/cluster/greeter.ts` };
  await cluster.declare("old", [], { plugins: { greeter } });
  await cluster.declare("full", ["old"], { node: { metadata: { track: "stable" } } });
  await cluster.declare("late", ["old"], { plugins: { greeter: undefined } });
  const args = [...nodeArguments, "--config", cluster.configPath("old")];
  await using old = await running(
    startDeno(["run", "--quiet", "-A", `${release.path}mod.ts`, ...args]),
    cluster.stateDir,
  );
  const post = async (node: RunningProcess, path: string, body: object, more = {}) => {
    const headers = { "content-type": "application/json", "mycnet-timeout": "60s", ...more };
    const answer = await ask(node, path, { method: "POST", headers, body: JSON.stringify(body) });
    assert.equal(answer.status, 200, await answer.clone().text());
    return await answer.json();
  };
  const who = (node: RunningProcess, headers = {}) =>
    post(node, "/services/greeter/who", {}, headers);

  const rules = [{ name: "acme", to: [{ tags: { tenant: "acme" } }] }];
  {
    await using full = await cluster.start("full");
    await post(full, "/api/v1/routing", { service: "greeter", rules });
    for (let call = 0; call < 5; call++) assert.match(await who(full), /^old@/);
    assert.match(await who(old, { "mycnet-node": "full" }), /^full@/);
    await post(full, "/api/v1/spores/exchange", {});
  }
  await using late = await cluster.start("late");
  assert.match(await who(late), /^old@/);
  await post(late, "/api/v1/spores/exchange", {});
  assert.deepEqual(await (await ask(late, "/api/v1/routing")).json(), {
    services: [{ service: "greeter", rules: [{ ...rules[0], source: "cluster" }] }],
  });
  assert.doesNotMatch(old.child.stderr.join("\n"), /Rejected a spore/);
});
