/** A simulated cluster for tests of routing: servers that say who they are, and callers. */
import { z } from "zod";
import { adminRoutes } from "../../../core/contracts/admin.ts";
import { metricFamilies } from "../../../core/contracts/telemetry.ts";
import { CallError, type Client, defineService, type Node } from "../../../mod.ts";
import { capability, definePlugin, live } from "../../../plugin.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";

const input = z.object({ user: z.string().optional(), total: z.number().optional() }).optional();
const methods = {
  who: { input, output: z.string(), idempotent: true },
  buy: { input, output: z.string() },
  follow: { input, stream: z.string() },
  send: { input, upload: z.string(), output: z.string() },
} as const;

export const shop = defineService("shop", { version: 1, methods });

/** Reaches what a node contributes to its admin endpoint. */
const inside = capability<{
  post(body: unknown): Promise<Response>;
  counts(): Record<string, unknown>;
}>("inside");
const insidePlugin = definePlugin({
  name: "inside",
  summary: "Reads a node's admin routes and metrics.",
  provides: inside,
  needs: { routes: live(adminRoutes), families: live(metricFamilies) },
  config: z.strictObject({}),
  setup: ({ needs }) => ({
    async post(body) {
      const path = "/api/v1/routing";
      const headers = { "content-type": "application/json" };
      const init = { method: "POST", headers, body: JSON.stringify(body) };
      const routes = [...needs.routes].find((it) => it.path === path)!;
      return await routes.fetch(new Request(`http://node${path}`, init), { administers: true });
    },
    counts() {
      const family = [...needs.families].find((it) => it.name === "mycnet_routing_calls_total")!;
      return Object.fromEntries(
        [...family.read()].filter(({ value }) => value !== 0)
          .map(({ labels, value }) => [`${labels.rule} ${labels.destination}`, value]),
      );
    },
  }),
});

/** How a node differs from the others. */
export interface NodeSetup {
  readonly type?: "sclerotia" | "rhizomorph";
  readonly datacenter?: string;
  readonly metadata?: Readonly<Record<string, string>>;
  readonly services?: Readonly<Record<string, unknown>>;
  /** The version of `shop` that it serves. Default: none. */
  readonly serves?: number;
}

/** A server's behaviour, which tests change. */
export interface Behaviour {
  /** The CPU time of a call. Calls queue for the server's one CPU. */
  cpuMs: number;
  /** The time that a call then waits, as for a database. */
  waitMs: number;
  fails?: "overloaded" | "unavailable" | undefined;
  calls: number;
}

/** The nodes of one test. The first one is the seed. */
export class RoutingWorld {
  readonly behaviour: Record<string, Behaviour> = {};
  readonly #sim: Simulation;
  readonly #nodes = new Map<string, { readonly value: Node }>();
  readonly #datacenters = new Map<string, string | undefined>();

  constructor(sim: Simulation) {
    this.#sim = sim;
  }

  /** Starts a node, 80 ms of round trip away from those of other datacenters. */
  async add(id: string, { serves, services = {}, ...node }: NodeSetup = {}): Promise<Node> {
    const sim = this.#sim;
    for (const [other, datacenter] of this.#datacenters) {
      if (datacenter !== node.datacenter) {
        sim.link(id, other, { delay: { kind: "constant", ms: 40 } });
      }
    }
    this.#datacenters.set(id, node.datacenter);
    const [seed] = this.#datacenters.keys();
    const plugins = {
      static: { seeds: [`${seed}:7000`] },
      services,
      file: {},
      inside: { use: insidePlugin },
    };
    const start = simulatedNode({ node: { type: "sclerotia", ...node }, plugins });
    const behaviour = this.behaviour[id] = { cpuMs: 0, waitMs: 1, calls: 0 };
    const started = await sim.node(id, async (host, context) => {
      let workMs = 0;
      let idleAt = 0;
      const queuedMs = () => Math.max(0, idleAt - host.now());
      host.processorTime = () => workMs - queuedMs();
      const it = await start(host, context);
      const work = async (now: Behaviour) => {
        now.calls++;
        const mayHaveRun = now.fails !== "overloaded";
        if (now.fails) throw new CallError(now.fails, "on purpose", { mayHaveRun });
        workMs += now.cpuMs;
        idleAt = host.now() + queuedMs() + now.cpuMs;
        await new Promise<void>((resolve) => host.after(queuedMs() + now.waitMs, resolve));
        return id;
      };
      if (serves !== undefined) serve(it, serves, () => work(behaviour));
      return it;
    });
    this.#nodes.set(id, started);
    return started.value;
  }

  /** The running incarnation of a node. */
  node(id: string): Node {
    return this.#nodes.get(id)!.value;
  }

  client(id: string): Client<typeof shop> {
    return this.node(id).client(shop);
  }

  /** Sets the cluster's rules for `shop` through a node's admin route. */
  async setRules(id: string, rules: unknown): Promise<void> {
    await this.node(id).get(inside).post({ service: "shop", rules });
  }

  /** A node's metric of calls, by `rule destination`. */
  counts(id: string): Record<string, unknown> {
    return this.node(id).get(inside).counts();
  }
}

function serve(node: Node, version: number, work: () => Promise<string>): void {
  const all = version > 1 ? { ...methods, added: methods.who } : methods;
  node.serve(defineService("shop", { version, methods: all as typeof methods }), {
    ...(version > 1 && { added: work }),
    who: work,
    buy: work,
    send: work,
    async *follow() {
      yield await work();
    },
  });
}

/** Makes calls one after another, and returns the nodes that answered, sorted and without repeats. */
export async function answering(count: number, call: () => Promise<unknown>): Promise<unknown[]> {
  const found = new Set<unknown>();
  for (let at = 0; at < count; at++) found.add(await call());
  return [...found].sort();
}
