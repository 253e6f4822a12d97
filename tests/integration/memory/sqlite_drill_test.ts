/** examples/replicated_sqlite in real processes, under load, through kills, restarts and a full stop. */
import assert from "node:assert/strict";
import { sql } from "../../../examples/replicated_sqlite/app.ts";
import { createNode } from "../../../mod.ts";
import { ask, running, TestCluster } from "../../harness/cluster.ts";
import { nodeArguments, rootPath, startDeno, startMycnet } from "../../harness/processes.ts";
import { patienceMs, waitFor } from "../../harness/wait.ts";

const kills = Number(Deno.env.get("MYCNET_FAILOVERS") ?? 20);
const ids = ["a", "b", "c"];
const restartCode = 75;

/** The three servers. One that exits for a restart is started again. */
class Servers implements AsyncDisposable {
  readonly nodes = new Map();
  readonly #children = new AsyncDisposableStack();

  constructor(readonly cluster: TestCluster) {}

  async start(id) {
    const app = `${rootPath}examples/replicated_sqlite/app.ts`;
    const args = [...nodeArguments, app, "--config", this.cluster.configPath(id)];
    const child = startDeno(["run", "-A", `${rootPath}mod.ts`, ...args], {
      patienceMs: 20 * patienceMs,
    });
    this.nodes.set(id, await running(this.#children.use(child), this.cluster.stateDir));
    void child.ended().then(({ code }) => code === restartCode && this.start(id));
  }

  /** Waits until the region has two copies, and returns its primary. */
  primary() {
    return waitFor("a backup", async () => {
      const { memories = [] } = await (await ask(this.nodes.get("a"), "/api/v1/memory")).json();
      const [region] = memories;
      return region?.status && region.backup && region.primary;
    });
  }

  [Symbol.asyncDispose]() {
    return this.#children.disposeAsync();
  }
}

/** Inserts rows from four callers until it is disposed of. */
function insertRows(run) {
  const load = { acknowledged: [], failures: [] };
  let lastId = 0;
  let isRunning = true;
  const callers = Array.from({ length: 4 }, async () => {
    while (isRunning) {
      const id = ++lastId;
      await run(`insert into t values (${id}, randomblob(1000))`)
        .then(() => load.acknowledged.push(id), (error) => load.failures.push(`${error}`));
      await new Promise((resolve) => setTimeout(resolve, 50)); // Paces the load.
    }
  });
  return Object.assign(load, {
    progress() {
      const before = lastId;
      return waitFor("further rows", () => load.acknowledged.at(-1) > before + 20);
    },
    async [Symbol.asyncDispose]() {
      isRunning = false;
      await Promise.all(callers);
    },
  });
}

Deno.test("replicated SQLite keeps every acknowledged row", async () => {
  const full = ids.map((id) => ({ id, type: "sclerotia" }));
  await using cluster = await TestCluster.create([...full, { id: "caller", type: "hyphae" }]);
  const plugins = { greeter: undefined, replication: {} };
  for (const id of ids) await cluster.declare(id, ids, { node: { supervised: true }, plugins });
  await cluster.declare("caller", ids, { plugins: { greeter: undefined } });
  await using servers = new Servers(cluster);
  await Promise.all(ids.map((id) => servers.start(id)));
  await using caller = await createNode({ config: cluster.configPath("caller"), log() {} });
  const { run } = caller.client(sql, { timeout: patienceMs });
  await run("create table t (id integer primary key, body); create index bodies on t (body)");
  await using load = insertRows(run);

  await using restart = startMycnet(
    ["rolling-restart", "--delay", "100ms", "--state-dir", cluster.stateDir, "--node", "a"],
    { patienceMs: 5 * patienceMs },
  );
  assert.ok((await restart.ended()).success, restart.stderr.join("\n"));
  await load.progress();
  assert.deepEqual(load.failures, []);

  for (let kill = 0; kill < kills; kill++) {
    const primary = await servers.primary();
    await servers.nodes.get(primary).child.kill();
    await servers.start(primary);
    await load.progress();
  }

  await Promise.all(servers.nodes.values().map(({ child }) => child.stop()));
  await Promise.all(ids.map((id) => servers.start(id)));
  await load.progress();
  await load[Symbol.asyncDispose]();
  const stored = new Set((await run("select id from t")).flat());
  assert.deepEqual(load.acknowledged.filter((id) => !stored.has(id)), []);
  assert.deepEqual(await run("pragma integrity_check"), [["ok"]]);
  console.log(`${load.acknowledged.length} rows, ${load.failures.length} failed calls`);
});
