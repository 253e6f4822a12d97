/**
 * Rolling restarts of real processes, each under `mycnet node --supervise`, while a client calls
 * without a pause (load.ts).
 */
import assert from "node:assert/strict";
import process from "node:process";
import { adminNotePath, readNote } from "../../../plugins/shared/http/token_files.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { freePort } from "../../harness/ports.ts";
import { type Child, startMycnet } from "../../harness/processes.ts";
import {
  ask,
  logged,
  pluginPath,
  type RunningProcess,
  TestCluster,
} from "../../harness/cluster.ts";
import { failuresAt } from "../../harness/gossip.ts";
import type { Tally } from "../../harness/plugins/load.ts";
import { Reports } from "../../harness/plugins/reports.ts";

const tallies = new Reports<Tally>("tally");
/** The size of the first cluster. `MYCNET_ROLLING_NODES=5` runs a larger one. */
const size = Number(Deno.env.get("MYCNET_ROLLING_NODES") ?? 3);
/** A rolling restart starts the nodes one after the other. */
const restartMs = 120_000;

/** Supervised nodes that serve, and a client that calls them. */
class Rolling implements AsyncDisposable {
  readonly nodes = new Map<string, RunningProcess>();
  client!: RunningProcess;
  readonly #cluster: TestCluster;
  readonly #stack = new AsyncDisposableStack();

  private constructor(cluster: TestCluster) {
    this.#cluster = this.#stack.use(cluster);
  }

  /**
   * @param every calls of every kind, not only those that may be repeated.
   * @param gossips a node takes some seconds more to leave then.
   */
  static async start(
    ids: readonly string[],
    { every = false, gossips = false }: { readonly every?: boolean; readonly gossips?: boolean },
  ): Promise<Rolling> {
    const cluster = await TestCluster.create([
      ...ids.map((id) => ({ id, type: "sclerotia" as const })),
      { id: "client", type: "hyphae" },
    ]);
    const rolling = new Rolling(cluster);
    try {
      const join = ids.map(() => `127.0.0.1:${freePort()}`);
      for (const [at, id] of ids.entries()) {
        const swim = gossips && { bindAddress: join[at], join };
        await cluster.declare(id, ids, { plugins: { swim } });
      }
      await cluster.declare("client", ids.slice(0, 2), {
        node: { bindAddress: false },
        plugins: { greeter: false, load: { use: pluginPath("load"), config: { every } } },
      });
      const started = await Promise.all(ids.map((id) => rolling.#start(id, true)));
      ids.forEach((id, at) => rolling.nodes.set(id, started[at]));
      rolling.client = await rolling.#start("client", false);
      await rolling.answers(0);
      return rolling;
    } catch (error) {
      await rolling[Symbol.asyncDispose]();
      throw error;
    }
  }

  async #start(id: string, supervised: boolean): Promise<RunningProcess> {
    return this.#stack.use(await this.#cluster.start(id, { supervised }));
  }

  /** Waits until the client has an answer of each node, and gives what they call themselves. */
  answers(since: number): Promise<readonly string[]> {
    const ids = [...this.nodes.keys()];
    return tallies.next(this.client, "answers of all", since, ({ answers }) => {
      const found = ids.flatMap((id) =>
        Object.keys(answers).find((it) => it.startsWith(`${id}@`)) ?? []
      );
      return found.length === ids.length ? found : undefined;
    });
  }

  /** Calls that failed since a time. */
  failures(since: number): readonly string[] {
    return tallies.all(this.client, since).flatMap((it) => it.failures);
  }

  /** Asks a node to restart some, itself among them unless others are named. */
  restart(asked: string, ...args: readonly string[]): Child {
    const where = ["--state-dir", this.#cluster.stateDir, "--node", asked];
    return this.#stack.use(
      startMycnet(["rolling-restart", "--json", "--delay", "100ms", ...where, ...args], {
        patienceMs: restartMs,
      }),
    );
  }

  /** Kills a node, and not who supervises it. */
  async kill(id: string): Promise<void> {
    const note = await readNote(adminNotePath(this.#cluster.stateDir, id));
    process.kill(note!.pid, "SIGKILL");
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#stack[Symbol.asyncDispose]();
  }
}

clusterTest(`a rolling restart of ${size} nodes under load costs no call of any kind`, async () => {
  await using rolling = await Rolling.start([..."abcdefghi".slice(0, size)], { every: true });
  const at = Date.now();
  const before = await rolling.answers(at);
  const restart = rolling.restart("a");
  assert.equal((await restart.ended()).code, 0, restart.stderr.join("\n"));
  const after = await rolling.answers(Date.now());
  for (const [index, it] of after.entries()) assert.notEqual(it, before[index]);
  assert.deepEqual(rolling.failures(at), []);
});

clusterTest(
  "whoever is killed during a rolling restart, it ends, and no repeatable call fails",
  async (t) => {
    await using rolling = await Rolling.start(["a", "b", "c"], { gossips: true });
    const [a, b, c] = rolling.nodes.values();
    const at = Date.now();
    const told = (node: RunningProcess) => logged(node, "Received a request to restart");

    await t.step("the node that drains", async () => {
      const body = JSON.stringify({ after: 60_000 });
      const headers = {
        "content-type": "application/json",
        "mycnet-node": "b",
        "mycnet-timeout": "60s",
      };
      const held = ask(a, "/services/greeter/hold", { method: "POST", body, headers });
      await logged(b, "holding");
      const restart = rolling.restart("a", "--only", "b", "--wait", "0s");
      await told(b);
      await rolling.kill("b");
      const answer = await held;
      assert.equal((await answer.json()).code, "link_lost", "it may have run, and is told so");
      assert.equal((await restart.ended()).code, 0, restart.stderr.join("\n"));
    });

    await t.step("the node that is asked", async () => {
      const restart = rolling.restart("a", "--only", "c");
      await told(c);
      await rolling.kill("a");
      assert.equal((await restart.ended()).code, 0, restart.stderr.join("\n"));
    });

    await t.step("nobody, and gossip takes nobody for dead", async () => {
      await rolling.answers(Date.now());
      const since = Date.now();
      const restart = rolling.restart("a", "--only", "b");
      assert.equal((await restart.ended()).code, 0, restart.stderr.join("\n"));
      for (const node of [a, b, c]) assert.deepEqual(failuresAt(node, since), []);
    });

    await t.step("a supervisor, whose node then leaves in good order", async () => {
      await rolling.answers(Date.now());
      // It has ended when nobody writes to its output any more, its child neither.
      await b.child.kill();
      await logged(b, "The node is stopping", { reason: "the end of standard input" });
    });
    assert.deepEqual(rolling.failures(at), []);
  },
);
