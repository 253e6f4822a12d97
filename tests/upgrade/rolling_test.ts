// Three processes of the previous release are upgraded one by one under load, and then rolled back.
// Their own upgrade was never finalized, so the first node of the current code does that.
import assert from "node:assert/strict";
import { TestCluster } from "../harness/cluster.ts";
import { mycnetAt } from "../harness/cluster_cli.ts";
import { freePort } from "../harness/ports.ts";
import type { Child } from "../harness/processes.ts";
import type { Check, LoadEvent, NodeRole } from "./programs/loaded_node.ts";
import { previousRelease } from "./releases.ts";
import { Runtime } from "./runtimes.ts";

const ids = ["a", "b", "c"] as const;

/** The running processes of a cluster, and the logs of all that ever ran. */
class LoadedCluster implements AsyncDisposable {
  readonly #cluster: TestCluster;
  readonly #stack = new AsyncDisposableStack();
  readonly #running = new Map<string, { readonly label: string; readonly child: Child }>();
  readonly #labels: string[] = [];
  #step = 0;
  #manualRuns = 0;

  constructor(cluster: TestCluster) {
    this.#cluster = cluster;
  }

  /** Stops a node in order if it runs, and starts it on a runtime. */
  async start(id: string, runtime: Runtime): Promise<void> {
    const old = this.#running.get(id)?.child;
    if (old !== undefined) assert((await old.stop()).success, old.stderr.join("\n"));
    const label = `${id}.${this.#labels.length}`;
    const { folder } = this.#cluster;
    const config = this.#cluster.configPath(id);
    const role: NodeRole = { config, folder, label };
    const child = this.#stack.use(runtime.start("loaded_node.ts", [JSON.stringify(role)]));
    this.#labels.push(label);
    this.#running.set(id, { label, child });
  }

  /** Waits until every node has used every feature with every other. */
  async check(): Promise<void> {
    const labels = [...this.#running.values()].map(({ label }) => label);
    const check: Check = { step: ++this.#step, labels, manualRuns: this.#manualRuns };
    await this.#tellAll(JSON.stringify(check), `checked ${check.step}`);
    assert.deepEqual(this.values("failed"), []);
  }

  /** Uses the commands that write to the cluster. The next check reads their results on every node. */
  async useCommands(id: string): Promise<void> {
    const count = `${++this.#manualRuns}`;
    for (const args of [["cron", "run", "manual"], ["store", "set", "counters", "manual", count]]) {
      assert.match(await mycnetAt(this.#cluster, id, ...args), /^0 /);
    }
  }

  /** Returns the cluster's format. */
  async format(): Promise<number> {
    return JSON.parse((await mycnetAt(this.#cluster, "a", "upgrade", "--json")).slice(2)).format;
  }

  /** Ends the load, and waits until all messages have been acknowledged. */
  finish(): Promise<void> {
    return this.#tellAll("finish", "finished");
  }

  /** What all processes have logged of one kind. */
  values(kind: LoadEvent["kind"]): LoadEvent["value"][] {
    return this.#labels
      .flatMap((it) => {
        return Deno.readTextFileSync(`${this.#cluster.folder}/${it}.log`).split("\n").slice(0, -1);
      })
      .map((line): LoadEvent => JSON.parse(line))
      .filter((it) => it.kind === kind).map(({ value }) => value);
  }

  async #tellAll(line: string, answer: string): Promise<void> {
    await Promise.all([...this.#running.values()].map(async ({ child }) => {
      await child.type(line);
      await child.event(answer);
    }));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#stack.disposeAsync();
  }
}

Deno.test("a rolling upgrade and a rollback fail no call and lose no write", async () => {
  const olderFormat = previousRelease - 1;
  await using previous = await Runtime.of(previousRelease);
  await using folder = await TestCluster.create(ids.map((id) => ({ id, type: "sclerotia" })));
  const join = ids.map(() => `127.0.0.1:${freePort()}`);
  for (const [at, id] of ids.entries()) {
    const swim = { bindAddress: join[at], join };
    await folder.declare(id, ids, { plugins: { swim, replication: {}, greeter: undefined } });
  }
  await Runtime.foundCluster(olderFormat, folder.configPath("a"));
  await using cluster = new LoadedCluster(folder);
  for (const id of ids) await cluster.start(id, previous);
  await cluster.check();
  assert.equal(await cluster.format(), olderFormat);

  await cluster.start("a", Runtime.current);
  await cluster.check();
  assert.equal(await cluster.format(), previousRelease);
  await cluster.useCommands("a");
  for (const id of ids.slice(1)) {
    await cluster.start(id, Runtime.current);
    await cluster.check();
  }
  for (const id of ids) {
    await cluster.start(id, previous);
    await cluster.check();
  }
  assert.equal(await cluster.format(), previousRelease);

  // Only the first node's start differs in a cluster that has finalized the previous release.
  await cluster.start("b", Runtime.current);
  await cluster.check();
  assert.equal(await cluster.format(), previousRelease);
  await cluster.finish();

  assert.deepEqual(cluster.values("failed"), []);
  assert.deepEqual(cluster.values("received").sort(), cluster.values("sent").sort());
  // A write that was lost would make a later one repeat its number.
  for (const kind of ["counter", "region", "session", "transfer", "job", "run"] as const) {
    const values = cluster.values(kind).map(Number).sort((a, b) => a - b);
    assert.deepEqual(values, values.map((_, at) => at + 1), kind);
  }
  assert(cluster.values("run").length > 0);
  const runs = cluster.values("cron");
  assert(runs.length > 0);
  assert.equal(new Set(runs).size, runs.length, "a scheduled time ran twice");
});
