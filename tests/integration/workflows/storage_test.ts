// Workflows on real nodes: in a test cluster, with a state key, and with PostgreSQL.
import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { z } from "zod";
import { createNode, defineWorkflow } from "../../../mod.ts";
import { createTestCluster } from "../../../testing.ts";
import { TestCluster } from "../../harness/cluster.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { startDeno } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";
import { stateFiles } from "../../upgrade/state_fixtures.ts";
import { postgresTest } from "../transactions/postgres_fixture.ts";

const text = z.string();
const flow = defineWorkflow("flow", {
  version: 1,
  input: text,
  output: text,
  signals: { go: text, early: text },
});
const secrets = ["input", "result", "error", "signal", "name", "id"].map((it) => `secret-${it}`);

async function body(input, run) {
  const result = await run.transaction("secret-name", () => "secret-result");
  const error = await run.step("fail", () => assert.fail("secret-error"), { attempts: 1 })
    .catch((it) => it.message);
  await run.signal("go");
  return [input, result, error, await run.signal("early")].join();
}

async function start(node) {
  const run = await node.workflow(flow, "secret-id").start("secret-input");
  await run.signal("early", "secret-signal");
  await waitFor("the wait for a signal", run.get, (it) => it.steps.length === 3);
}

async function finish(node) {
  const run = node.workflow(flow, "secret-id");
  await run.signal("go", "");
  assert.equal(await run.result(), secrets.slice(0, 4).join());
}

clusterTest("a run in a test cluster survives the stop of a host", async () => {
  await using cluster = await createTestCluster(3);
  const [a, b] = cluster.nodes;
  await Promise.all(cluster.nodes.map((it) => it.host(flow, body).whenReady()));
  await start(a);
  await a.stop();
  await finish(b);
});

// A run's id stays readable, as a session's key does.
for (
  const [key, readable] of [["", secrets], [new Uint8Array(32).fill(1).toBase64(), ["secret-id"]]]
) {
  clusterTest(
    `a run's data is ${key ? "unreadable with" : "readable without"} a state key`,
    async () => {
      await using cluster = await TestCluster.create([{ id: "a", type: "sclerotia" }]);
      await cluster.declare("a", []);
      Deno.env.set("MYCNET_STATE_KEY", key);
      using _key = { [Symbol.dispose]: () => Deno.env.delete("MYCNET_STATE_KEY") };
      for (const phase of [start, finish]) {
        await using node = await createNode({ config: cluster.configPath("a"), log() {} });
        node.host(flow, body);
        await phase(node);
        await node.stop();
        const files = await stateFiles(cluster.stateDir);
        const bytes = Buffer.concat(
          files.map((it) => Deno.readFileSync(`${cluster.stateDir}/${it}`)),
        );
        assert.deepEqual(secrets.filter((it) => bytes.includes(it)), readable);
      }
    },
  );
}

postgresTest("steps and undos commit once while hosts are killed", async ({ server, admin }) => {
  const [ids, names] = [[..."abc"], ["one", "two"]];
  for (const name of names) await admin("CREATE TABLE entries (entry text)", name);
  await using cluster = await TestCluster.create(ids.map((id) => ({ id, type: "sclerotia" })));
  for (const id of ids) await cluster.declare(id, ids, { plugins: { greeter: undefined } });
  await using stack = new AsyncDisposableStack();
  const launch = (id) => {
    const args = [cluster.configPath(id), ...names.map((it) => server.url(it))];
    return stack.use(startDeno(["run", "-A", `${import.meta.dirname}/postgres_host.ts`, ...args]));
  };
  const ask = (host, line) => host.type(line).then(() => host.event(line));
  const hosts = ids.map(launch);
  const expected = [];
  for (const [at, point] of ["prepared", "decided", "committed"].entries()) {
    await Promise.all(hosts.map((it) => it.event("started")));
    const victim = hosts[at];
    await ask(victim, `die ${point}`);
    const killed = victim.ended().then((status) => (hosts[at] = launch(ids[at]), status));
    while (hosts[at] === victim) {
      const { ends } = await ask(hosts.at(at - 1), `run ${expected.length}`);
      for (const [number, [id, end]] of ends.entries()) {
        assert.equal(end, number % 2 ? "run_failed" : "completed");
        expected.push(...["a", "b", ...number % 2 ? ["-a", "-b"] : []].map((it) => `${id} ${it}`));
      }
    }
    assert.equal((await killed).signal, "SIGKILL");
  }
  for (const name of names) {
    const rows = await admin("SELECT entry FROM entries", name);
    assert.deepEqual(rows.map((it) => it.entry).sort(), expected.sort());
  }
  await waitFor("no prepared work", () => admin("TABLE pg_prepared_xacts"), (it) => !it.length);
});
