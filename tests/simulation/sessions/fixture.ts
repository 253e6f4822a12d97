// A cluster that hosts a session type, for the simulations of session hosting.
import { z } from "zod";
import type { SessionHandlers } from "../../../core/contracts/sessions.ts";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { defineSession, type Node, serviceError } from "../../../mod.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";

export const once = { seeds: 1, runs: 1, maxVirtualMs: 3_600_000 } as const;
export const patient = { timeout: "60s" } as const;

export const listParts = {
  version: 1,
  shards: 2,
  state: z.object({ items: z.array(z.int()), padding: z.string().optional() }),
  events: z.int(),
  errors: { refused: z.int() },
  methods: {
    /** Appends and publishes a number, and returns the new length. */
    push: { input: z.int(), output: z.int() },
    slowPush: { input: z.object({ item: z.int(), ms: z.number() }), output: z.int() },
    read: { input: z.void(), output: z.array(z.int()) },
    /** Runs the cluster's `script`. */
    script: { input: z.unknown().optional(), output: z.int().optional() },
  },
} as const;
export const list = defineSession("list", listParts);

type Handlers = SessionHandlers<typeof list>;
export type ListContext = Parameters<Handlers["script"]>[1];

export class SessionWorld {
  readonly hosts: SimNode<Node>[] = [];
  caller!: SimNode<Node>;
  definition = list;
  migrate: Handlers["migrate"];
  script: (context: ListContext, node: Node) => number | void | Promise<number | void> = () => {};
  /** Chooses the code that a node runs. */
  runtimeOf: (name: string) => typeof simulatedNode = () => simulatedNode;

  constructor(readonly sim: Simulation) {}

  /** Starts one host for each letter, and a node that only calls. */
  static async start(sim: Simulation, names: string, definition = list): Promise<SessionWorld> {
    const world = new SessionWorld(sim);
    world.definition = definition;
    await world.start(names);
    return world;
  }

  async start(names: string): Promise<void> {
    for (const name of names) await this.add(name);
    const plugins = { static: { seeds: this.#seeds }, raft: true };
    const start = this.runtimeOf("user")({ node: { type: "rhizomorph" }, plugins });
    this.caller = await this.sim.node("user", start);
    await this.sim.run(names.length > 1 ? 15_000 : 2000);
    await this.session("ready").read(undefined, patient);
  }

  get #seeds(): string[] {
    return this.hosts.map(({ name }) => `${name}:7000`);
  }

  async add(name: string): Promise<void> {
    const start = this.runtimeOf(name)({ plugins: { static: { seeds: this.#seeds }, raft: true } });
    this.hosts.push(
      await this.sim.node(name, async (host, context) => {
        const node = await start(host, context);
        const push: Handlers["push"] = (item, { state, publish }) => {
          const length = state.items.push(item);
          if (item < 0) throw serviceError(list, "refused", item);
          publish(item);
          return length;
        };
        node.host(this.definition, {
          create: () => ({ items: [] }),
          migrate: this.migrate,
          push,
          async slowPush({ item, ms }, context) {
            await (ms === Infinity || ms > 1e9 ? new Promise(() => {}) : host.sleep(ms));
            return await push(item, context);
          },
          read: (_, { state }) => state.items,
          script: (_, context) => this.script(context, node) as undefined,
        });
        return node;
      }),
    );
  }

  session(key: string, node = this.caller) {
    return node.value.session(list, key);
  }

  /** Runs a script as a handler of a key. */
  run(key: string, script: SessionWorld["script"]): Promise<number | undefined> {
    this.script = script;
    return this.session(key).script(undefined, patient);
  }

  ownerOf(key: string): SimNode<Node> {
    const routes = this.caller.value.get(replicationLog).routes("list");
    return this.hosts.find(({ name }) => name === routes.owner(routes.shardOf(key)!))!;
  }

  /** Crashes all hosts at once, and starts them again. */
  async restartAll(downMs = 1000): Promise<void> {
    for (const host of this.hosts) host.crash();
    await this.sim.run(downMs);
    for (const host of this.hosts) await host.start();
  }
}
