/**
 * Three nodes and three Serf agents, each a process of its own, under one key made
 * by `mycnet init`: whichever two are killed, the other four agree on who is dead,
 * speak with each other, and take them back. The command line lists both kinds.
 */
import assert from "node:assert/strict";
import { readEvents } from "../../cli/server_events.ts";
import { ask, type RunningProcess, TestCluster } from "../harness/cluster.ts";
import { freePort } from "../harness/ports.ts";
import { rootPath, startDeno, taskPermissions } from "../harness/processes.ts";
import { SerfAgent, serfMissing } from "../harness/serf.ts";
import { waitFor } from "../harness/wait.ts";

/** The nodes' ids. */
const nodeIds = ["node-1", "node-2", "node-3"];

/** The agents' names. */
const agentIds = ["agent-1", "agent-2", "agent-3"];
const ids = [...nodeIds, ...agentIds];

/** A cluster of both kinds, whose members keep their addresses over restarts. */
class Mixed implements AsyncDisposable {
  readonly nodes: Map<string, RunningProcess> = new Map();
  readonly agents: Map<string, SerfAgent> = new Map();
  readonly #cluster: TestCluster;
  readonly #key: string;
  readonly #gossip: ReadonlyMap<string, string>;

  private constructor(cluster: TestCluster, key: string) {
    this.#cluster = cluster;
    this.#key = key;
    this.#gossip = new Map(ids.map((id) => [id, `127.0.0.1:${freePort()}`]));
  }

  /** Starts all six. */
  static async form(): Promise<Mixed> {
    const cluster = await TestCluster.create(
      nodeIds.map((id) => ({ id, type: "sclerotia" as const })),
    );
    const [key] = JSON.parse(await Deno.readTextFile(`${cluster.stateDir}/gossip.keyring`));
    const mixed = new Mixed(cluster, key);
    for (const id of nodeIds) {
      await cluster.declare(id, [], {
        plugins: {
          swim: {
            bindAddress: mixed.#gossip.get(id),
            preset: "local",
            reconnectInterval: "1s",
            // The preset is thrifty, and so are the others: a word that reaches one of them too
            // late costs it a whole suspicion.
            retransmitMult: 4,
            pushPullInterval: "1s",
            join: [...mixed.#gossip.values()],
          },
        },
      });
    }
    try {
      await Promise.all(ids.map((id) => mixed.start(id)));
      return mixed;
    } catch (error) {
      await mixed[Symbol.asyncDispose]();
      throw error;
    }
  }

  /** Starts one that does not run. */
  async start(id: string): Promise<void> {
    if (nodeIds.includes(id)) this.nodes.set(id, await this.#cluster.start(id));
    else {
      const address = this.#gossip.get(id)!;
      const tags = { role: "agent" };
      this.agents.set(id, await SerfAgent.start({ name: id, address, key: this.#key, tags }));
    }
  }

  /** kill -9. */
  async kill(id: string): Promise<void> {
    const [node, agent] = [this.nodes.get(id), this.agents.get(id)];
    this.nodes.delete(id);
    this.agents.delete(id);
    await (node?.child ?? agent!).kill();
    await (node ?? agent!)[Symbol.asyncDispose]();
  }

  /** What each survivor says, by its id: who is alive and who has failed, in order. */
  async views(): Promise<Readonly<Record<string, string>>> {
    const shown = (id: string, alive: readonly string[], failed: readonly string[]) =>
      [id, `alive ${[...alive].sort().join(" ")}, failed ${[...failed].sort().join(" ")}`] as const;
    const views = await Promise.all([
      ...[...this.nodes].map(async ([id, node]) => {
        const { members } = await (await ask(node, "/api/v1/network/members")).json();
        const having = (wanted: string) =>
          (members as { id: string; state: string }[])
            .filter(({ state }) => state === wanted).map(({ id }) => id);
        return shown(id, having("alive"), having("dead"));
      }),
      ...[...this.agents].map(async ([id, agent]) => {
        const members = Object.values(await agent.members());
        const having = (wanted: string) =>
          members.filter(({ status }) => status === wanted).map(({ name }) => name);
        return shown(id, having("alive"), having("failed"));
      }),
    ]);
    return Object.fromEntries(views);
  }

  /**
   * Waits until all who run see exactly each other alive, and whoever does not run as
   * failed. Each attempt runs `serf members` for each agent.
   */
  async agreed(): Promise<void> {
    const running = [...this.nodes.keys(), ...this.agents.keys()].sort();
    const gone = [...this.#gossip.keys()].filter((id) => !running.includes(id)).sort();
    const wanted = `alive ${running.join(" ")}, failed ${gone.join(" ")}`;
    const agree = (views: object) => Object.values(views).every((it) => it === wanted);
    await waitFor(`all to see ${wanted}`, () => this.views(), agree, { intervalMs: 400 });
  }

  /** A user event reaches all who run, and a query is acknowledged by all of them. */
  async speak(event: string): Promise<void> {
    const body = (what: Record<string, unknown>): RequestInit => ({
      method: "POST",
      headers: { "content-type": "application/json", accept: "text/event-stream" },
      body: JSON.stringify(what),
    });
    const nodes = [...this.nodes.values()];
    const counted = async (node: RunningProcess): Promise<number> =>
      (await (await ask(node, "/api/v1/network/gossip")).json()).counters.user_events;
    const before = await Promise.all(nodes.map(counted));
    const sent = await ask(nodes[0]!, "/api/v1/network/gossip/event", body({ name: event }));
    assert.ok(sent.ok, await sent.text());
    const heard = new RegExp(`Received event: user-event: ${event}$`);
    await Promise.all([...this.agents.values()].map((it) => it.logs(heard)));
    for (const [at, node] of nodes.entries()) {
      await waitFor(`event ${event} at ${node.id}`, async () => await counted(node) > before[at]!);
    }
    const everybody = [...this.nodes.keys(), ...this.agents.keys()].sort();
    // A query is a rumour that is told a few times and not kept, and some of its packets go to the
    // two who have just died: one that misses somebody is the protocol's to lose, so ask again.
    for (let tries = 10;; tries--) {
      const acks = await this.#acksOf(nodes.at(-1)!, everybody.length, body);
      if (acks.join() === everybody.join()) return;
      assert.ok(tries > 1, `of ${everybody} only ${acks} answer`);
    }
  }

  /** Who acknowledges one query in time. */
  async #acksOf(
    asker: RunningProcess,
    enough: number,
    body: (what: Record<string, unknown>) => RequestInit,
  ): Promise<string[]> {
    const query = { name: "anybody", ack: true, timeout: "2s" };
    const answer = await ask(asker, "/api/v1/network/gossip/query", body(query));
    const acks: string[] = [];
    for await (const { name, data } of readEvents(answer.body!)) {
      if (name === "item") acks.push(JSON.parse(data).from);
      if (acks.length === enough || name === "end" || name === "error") break;
    }
    return acks.sort();
  }

  /** Kills two, sees how the others do, and has the two come back. */
  async survive(pair: readonly string[]): Promise<void> {
    await Promise.all(pair.map((id) => this.kill(id)));
    await this.agreed();
    await this.speak(`without-${pair.join("-and-")}`);
    await Promise.all(pair.map((id) => this.start(id)));
    await this.agreed();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const all = [...this.nodes.values(), ...this.agents.values()];
    await Promise.all(all.map((it) => it[Symbol.asyncDispose]()));
    await this.#cluster[Symbol.asyncDispose]();
  }
}

/** One pair of each kind, or all 15 with MYCNET_SERF_PAIRS=all. */
const pairs = Deno.env.get("MYCNET_SERF_PAIRS") === "all"
  ? ids.flatMap((id, at) => ids.slice(at + 1).map((other) => [id, other]))
  : [["node-1", "node-2"], ["node-3", "agent-1"], ["agent-2", "agent-3"]];

const missing = serfMissing();
if (missing !== undefined) {
  console.error(`The tests beside Serf agents cannot run here: ${missing}`);
}

const ignore = missing !== undefined && Deno.env.get("MYCNET_REQUIRE_SERVERS") !== "1";

async function listsBothKinds(mixed: Mixed): Promise<void> {
  const node = mixed.nodes.get("node-1")!;
  const args = ["members", "--json", "--admin", node.admin, "--token", node.token];
  await using command = startDeno([
    "run",
    "--quiet",
    "--no-prompt",
    ...taskPermissions("node"),
    `${rootPath}mod.ts`,
    ...args,
  ]);
  const members = await command.json(
    "the members",
    ({ members }) => members as { id: string; tags: Record<string, string> }[] | undefined,
  );
  assert.deepEqual(members.map(({ id }) => id), [...agentIds, ...nodeIds]);
  assert.deepEqual(members[0]!.tags, { role: "agent" });
  assert.equal(members[3]!.tags.type, "sclerotia");
  assert.equal((await command.ended()).code, 0);
}

Deno.test("a cluster of three nodes and three agents", { ignore }, async (t) => {
  await using mixed = await Mixed.form();
  await mixed.agreed();
  await t.step("is listed by the command line", () => listsBothKinds(mixed));
  for (const pair of pairs) {
    const name = `survives kill -9 of ${pair.join(" and ")}, and takes them back`;
    if (!await t.step(name, () => mixed.survive(pair))) return;
  }
});
