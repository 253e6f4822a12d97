// A cluster whose nodes run every kind of stored work, and a supervisor that restarts them.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession, type Node } from "../../../mod.ts";
import { shards as shardRuntime } from "../../../plugins/data/shards/contract.ts";
import { Cluster, queueOf, sleep } from "../queues/fixture.ts";
import { workflowOf } from "../workflows/fixture.ts";

export const jobs = queueOf({ attempts: 100 }, "jobs");
export const flow = workflowOf();
const any = { input: z.any(), output: z.any() };
export const alarmParts = {
  version: 1,
  shards: 2,
  state: z.null(),
  methods: { set: any, ring: { ...any, timeout: "5m" } },
};
export const alarm = defineSession("alarm", alarmParts);

/** The places in a workflow at which work can kill the host. */
const bodies = {
  step: (run, { work }) => run.step("work", work, { attempts: 100 }),
  "transaction step": (run, { work }) => run.transaction("work", work),
  async undo(run, { work }) {
    await run.step("first", () => {}, { undo: work });
    throw new Error("rolled back");
  },
  "body at its start": (_run, { turn }) => turn(),
  "body after a step": (run, { turn }) => run.step("first", () => sleep(500)).then(turn),
  "body after a sleep": (run, { turn }) => run.sleep("first", "1s").then(turn),
  "body after a signal": (run, { turn }) => run.signal("go").then(turn),
};

export const kinds = ["job", "timer", "repeating timer", ...Object.keys(bodies)];

export class World {
  /** The ids of the work that kills its process. */
  readonly poison = new Set<string>();
  /** The id of the work behind each crash. */
  readonly crashes: string[] = [];
  readonly started: string[] = [];
  readonly finished = new Set<string>();
  /** What a piece of work does, unless it is poison. */
  sound = (_id: string, _node: Node): Promise<unknown> => sleep(3000);
  cluster!: Cluster;
  /** The node that adds the work, and runs none. */
  user!: Node;

  constructor(readonly sim) {}

  static async start(sim, names: string): Promise<World> {
    const world = new World(sim);
    world.cluster = await Cluster.start(sim, names, (node) => world.#program(node), {
      "replication-log": { copies: names.length },
    });
    world.user = (await world.cluster.add("user")).value;
    await world.user.queue(jobs).status();
    await sim.run(10_000);
    return world;
  }

  async add(kind: string, id: string): Promise<void> {
    const { user } = this;
    if (kind === "job") return void await user.queue(jobs).add(id, { id });
    if (kind.endsWith("timer")) return await user.session(alarm, id).set(kind);
    const run = await user.workflow(flow, id).start(kind);
    if (kind.endsWith("signal")) await run.signal("go", null);
  }

  async retry(kind: string, id: string): Promise<unknown> {
    const { node } = this.cluster;
    if (kind === "job") return await node.queue(jobs).retry(id);
    if (!kind.endsWith("timer")) return await node.workflow(flow, id).retry();
    const { open } = node.get(shardRuntime);
    const shards = await open(alarm.name);
    return (await shards.ask(shards.shardOf(id), "retryTimers", { key: id })).length > 0;
  }

  /** Lets time pass until all nodes run, and none has crashed for a while. */
  async settle(quietMs = 40_000): Promise<void> {
    for (let seen = -1; seen < this.crashes.length && this.crashes.length < 30;) {
      seen = this.crashes.length;
      await this.sim.run(quietMs);
    }
  }

  /** Crashes a node, and has it restarted. */
  kill(name: string): void {
    this.sim.crash(name);
    this.sim.scheduler.after(1000, () => void this.sim.restart(name).catch(() => {}));
  }

  #die(node: Node, id: string): Promise<never> {
    const self = this.cluster.hosts.find((it) => it.name === node.id)!;
    if (self.state === "running" && self.value === node) {
      this.crashes.push(id);
      this.kill(node.id);
    }
    return new Promise(() => {});
  }

  async #work(node: Node, id: string): Promise<void> {
    this.started.push(id);
    if (this.poison.has(id)) await sleep(500).then(() => this.#die(node, id));
    await this.sound(id, node);
    this.finished.add(id);
  }

  #program(node: Node): void {
    node.work(jobs, (id) => this.#work(node, id), { concurrency: 50 });
    node.host(alarm, {
      create: () => null,
      set: (kind, { setTimer }) =>
        setTimer("ring", {
          method: "ring",
          after: "1s",
          ...kind === "timer" ? { attempts: 2 } : { every: "1h" },
        }),
      ring: (_, { key }) => this.#work(node, key),
    });
    node.host(flow, (kind, run) =>
      bodies[kind](run, {
        work: () => this.#work(node, run.id),
        turn: () =>
          this.poison.has(run.id) ? this.#die(node, run.id) : void this.finished.add(run.id),
      }));
  }
}

/** Adds sound work of each kind, and returns its ids. */
export async function addNeighbours(world: World, prefix = "sound"): Promise<string[]> {
  const work = kinds.flatMap((kind) => [1, 2].map((at) => [kind, `${prefix} ${kind} ${at}`]));
  await Promise.all(work.map(([kind, id]) => world.add(kind, id)));
  return work.map(([, id]) => id);
}

export function assertFinished(world: World, ids: readonly string[]): void {
  assert.deepEqual(ids.filter((it) => !world.finished.has(it)), []);
}

export function setAsideInLog(sim): string[] {
  const lines = sim.logs.filter((it) => it.level === "error" && /keeps killing/.test(it.message));
  return [...new Set(lines.map(({ fields }) => fields.id ?? fields.key))];
}
