// Concurrent callers see each session as one register, whatever happens to its hosts.
import assert from "node:assert/strict";
import {
  checkLinearizability,
  type Operation,
  type SequentialModel,
} from "@mycnet/protocols/linearizability";
import { z } from "zod";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { type CallError, codeOf, defineSession, type Node } from "../../../mod.ts";
import { Term } from "../../../plugins/data/replication_log/shard/term.ts";
import { type SimNode, simulate, simulatedNode, type Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario, withSeed } from "../harness.ts";
import { assertHeals, watchHealth } from "../liveness.ts";
import { once, patient } from "./fixture.ts";

type Durability = "disk" | "memory";
type Request =
  & { readonly id: number; readonly key: string }
  & ({ readonly kind: "read" | "increment" } | { readonly kind: "swap"; readonly from: number });

const keys = ["k0", "k1", "k2"];
const refused = -1;
const swapStep = 1000;

const model: SequentialModel<number, Request, number> = {
  initial: 0,
  part: ({ key }) => key,
  step(value, request, output) {
    if (request.kind === "swap" && request.from !== value) return output === refused ? [value] : [];
    const next = value + { read: 0, increment: 1, swap: swapStep }[request.kind];
    return output === next ? [next] : [];
  },
};

/** Each change's request id and result. It tells the outcome of calls that got no answer. */
const changes = z.array(z.tuple([z.int(), z.int()]));
const parts = {
  version: 1,
  shards: 3,
  state: z.object({ key: z.string(), value: z.int(), changes }),
  indexes: { byKey: { on: ["key"], orderBy: "value" } },
  methods: {
    read: { input: z.void(), output: z.int() },
    peek: { input: z.void(), output: z.int(), readOnly: true },
    peekCopy: { input: z.void(), output: z.int(), readOnly: true, anyCopy: true },
    increment: { input: z.int(), output: z.int() },
    swap: { input: z.object({ id: z.int(), from: z.int() }), output: z.int() },
    changes: { input: z.void(), output: changes },
  },
} as const;
const register = defineSession("register", parts);

/** Hosts and callers of registers, and the history of their calls. */
class Registers {
  readonly hosts: SimNode<Node>[] = [];
  readonly callers: SimNode<Node>[] = [];
  readonly #answered: Operation<Request, number>[] = [];
  readonly #unanswered = new Map<Request, { begin: number; error?: CallError }>();
  readonly #lastSeen = new Map<string, number>();
  readonly #plugins = {
    static: { seeds: ["a:7000", "b:7000", "c:7000"] },
    raft: true,
    policy: { allow: [{ nodes: ["u", "v"], read: ["sessions"] }] },
  };
  #clock = 0;

  constructor(
    readonly sim: Simulation,
    readonly durability: Durability,
    readonly readLeases: boolean,
  ) {}

  static async start(
    sim: Simulation,
    durability: Durability,
    readLeases = true,
  ): Promise<Registers> {
    const world = new Registers(sim, durability, readLeases);
    for (const name of "abc") await world.addHost(name);
    const caller = simulatedNode({ node: { type: "rhizomorph" }, plugins: world.#plugins });
    for (const name of "uv") world.callers.push(await sim.node(name, caller));
    await sim.run(15_000);
    await world.readAll();
    return world;
  }

  async addHost(name: string): Promise<void> {
    const { readLeases } = this;
    const start = simulatedNode({
      plugins: { ...this.#plugins, "replication-log": { readLeases } },
    });
    const definition = defineSession("register", { ...parts, durability: this.durability });
    this.hosts.push(
      await this.sim.node(name, async (host, context) => {
        const node = await start(host, context);
        node.host(definition, {
          create: (key) => ({ key, value: 0, changes: [] }),
          read: (_, { state }) => state.value,
          peek: (_, { state }) => state.value,
          peekCopy: (_, { state }) => state.value,
          increment(id, { state }) {
            state.changes.push([id, ++state.value]);
            return state.value;
          },
          // Async handlers take another path through the host than synchronous ones.
          async swap({ id, from }, { state }) {
            await host.sleep(host.random() * 20);
            if (state.value !== from) return refused;
            state.changes.push([id, state.value += swapStep]);
            return state.value;
          },
          changes: (_, { state }) => state.changes,
        });
        return node;
      }),
    );
  }

  ownerOf(key: string): SimNode<Node> | undefined {
    const routes = this.callers[0].value.get(replicationLog).routes("register");
    return this.hosts.find(({ name }) => name === routes.owner(routes.shardOf(key)!));
  }

  /** Makes a call and records it. @returns whether it was answered. */
  async call(
    node: SimNode<Node>,
    kind: Request["kind"],
    key: string,
    timeout: number,
  ): Promise<boolean> {
    const id = ++this.#clock;
    const from = this.#lastSeen.get(key) ?? 0;
    const input: Request = kind === "swap" ? { id, key, kind, from } : { id, key, kind };
    this.#unanswered.set(input, { begin: id });
    try {
      const session = node.value.session(register, key);
      const output = await (kind === "swap"
        ? session.swap({ id, from }, { timeout })
        : kind === "increment"
        ? session.increment(id, { timeout })
        : this.#read(node.value, key, timeout));
      this.#unanswered.delete(input);
      this.#answered.push({ client: node.name, input, output, begin: id, end: ++this.#clock });
      if (output !== refused) {
        this.#lastSeen.set(key, output);
      }
      return true;
    } catch (error) {
      if (codeOf(error) === undefined) this.sim.fail(`a failure without a code: ${error}`);
      this.#unanswered.set(input, { begin: id, error: error as CallError });
      return false;
    }
  }

  /** Reads with the key's lock, without it, on any copy, or by a query. */
  async #read(node: Node, key: string, timeout: number): Promise<number> {
    const way = this.sim.random.pick(["read", "peek", "peekCopy", "query"] as const);
    if (way !== "query") return await node.session(register, key)[way](undefined, { timeout });
    const found = await node.sessions(register).index("byKey", { key }).first({ timeout });
    return found?.state.value ?? 0;
  }

  /** Waits until every key answers. */
  async readAll(): Promise<void> {
    for (const key of keys) {
      if (await this.call(this.callers[0], "read", key, 60_000)) continue;
      assert.fail(`${key} does not answer: ${[...this.#unanswered.values()].at(-1)!.error}`);
    }
  }

  /** Calls from every running node while `during` runs. */
  async underLoad(during: () => Promise<void>): Promise<void> {
    const { random } = this.sim;
    let isOver = false;
    const load = async () => {
      const busy = new Map<string, number>();
      while (!isOver) {
        await this.sim.run(random.chance(0.5) ? random.float() : random.float() * 200);
        const node = random.pick([...this.hosts, ...this.callers]);
        if (node.state !== "running") continue;
        const key = random.pick(keys);
        const lane = `${node.name} ${node.value.self.generation} ${key}`;
        if (busy.get(lane) === 2) continue;
        busy.set(lane, (busy.get(lane) ?? 0) + 1);
        const kind = random.pick(["read", "increment", "swap"] as const);
        this.call(node, kind, key, random.pick([10, 500, 3000, 10_000]))
          .then(() => busy.set(lane, busy.get(lane)! - 1));
      }
    };
    await Promise.all([load(), during().finally(() => isOver = true)]);
    await this.sim.run(11_000);
  }

  /** Checks the history of every key. @returns the number of answered calls. */
  async check(): Promise<number> {
    await this.readAll();
    const results = new Map<number, number>();
    for (const key of keys) {
      const session = this.callers[0].value.session(register, key);
      for (const [id, value] of await session.changes(undefined, patient)) {
        assert.ok(!results.has(id), `call ${id} took effect twice`);
        results.set(id, value);
      }
    }
    const history = [...this.#answered];
    for (const [input, { begin, error }] of this.#unanswered) {
      const output = results.get(input.id);
      if (output === undefined) continue;
      assert.notEqual(error?.mayHaveRun, false, `call ${input.id} took effect despite: ${error}`);
      history.push({ input, output, begin, end: this.#clock + 1 });
    }
    const result = checkLinearizability(model, history);
    if (result.verdict === "violated") assert.fail(result.explanation);
    assert.equal(result.verdict, "linearizable");
    return this.#answered.length;
  }
}

const faults = ["crash", "crash", "pause", "split", "mute", "deafen", "stop", "drain"] as const;

/** Injects one fault into a host and repairs it. A crash tears the writes that are not synced. */
async function injectFault(world: Registers, host: SimNode<Node>): Promise<void> {
  const { sim, sim: { random } } = world;
  const fault = random.pick(faults);
  const forMs = random.float() * 5000;
  const others = [...world.hosts, ...world.callers].filter((it) => it !== host)
    .map((it) => it.name);
  sim.note(`fault: ${fault} ${host.name} for ${forMs.toFixed(0)} ms`);
  const side = others.filter(() => random.chance(0.25));
  using _cut = fault === "split"
    ? sim.partition([host.name, ...side], others.filter((it) => !side.includes(it)))
    : fault === "mute"
    ? sim.partitionOneWay([host.name], others)
    : fault === "deafen"
    ? sim.partitionOneWay(others, [host.name])
    : undefined;
  if (fault === "crash") host.crash({ connections: random.pick(["silent", "reset", "clean"]) });
  else if (fault === "pause") host.pause(forMs);
  else if (fault === "stop") await host.stop();
  else if (fault === "drain") await host.value.drain({ timeout: "5s" });
  await sim.run(forMs + 1);
  if (fault === "drain") await host.stop();
  if (["crash", "stop", "drain"].includes(fault)) await host.start();
}

/** Durable sessions get overlapping faults and a power cut. Those in memory get one at a time. */
async function randomFaults(
  sim: Simulation,
  durability: Durability,
  readLeases = true,
): Promise<void> {
  const { random } = sim;
  const world = await Registers.start(sim, durability, readLeases);
  if (readLeases) {
    for (const { name } of world.hosts) sim.clock(name).drift(random.pick([-50_000, 0, 50_000]));
  }
  using _watch = watchHealth(sim, world.hosts);
  const joinsAt = random.below(4);
  await world.underLoad(async () => {
    for (let round = 0; round < 5; round++) {
      await sim.run(random.float() * 1500);
      const first = world.ownerOf(random.pick(keys)) ?? random.pick(world.hosts);
      const second = random.pick(world.hosts.filter((it) => it !== first));
      if (durability === "disk" && random.chance(0.15)) {
        sim.note("fault: all hosts crash");
        for (const host of world.hosts) host.crash();
        for (const host of world.hosts) await host.start();
        continue;
      }
      const overlaps = durability === "disk" && random.chance(0.5);
      await Promise.all([
        injectFault(world, first),
        overlaps && sim.run(random.float() * 2500).then(() => injectFault(world, second)),
        round === joinsAt && world.addHost("d"),
      ]);
      if (durability === "memory") await world.readAll();
    }
  });
  await assertHeals(sim, [...world.hosts, ...world.callers]);
  assert.ok(await world.check() > 20);
}

for (const durability of ["disk", "memory"] as const) {
  scenario(
    `${durability} sessions are linearizable under random faults`,
    { ...once, seeds: 2 },
    (sim) => randomFaults(sim, durability),
  );

  extendedScenario(
    `a paused primary of ${durability} sessions answers nothing`,
    once,
    async (sim) => {
      const world = await Registers.start(sim, durability);
      const [caller] = world.callers;
      const former = world.ownerOf("k0")!;
      assert.ok(await world.call(former, "increment", "k0", 10_000));
      former.pause(8000);
      assert.ok(await world.call(caller, "increment", "k0", 7000));
      // It wakes up without news of the takeover.
      const others = [...world.hosts, ...world.callers].filter((it) => it !== former);
      const cut = sim.partition([former.name], others.map((it) => it.name));
      const kinds = ["read", "swap", "increment"] as const;
      const answers = await Promise.all(kinds.map((it) => world.call(former, it, "k0", 15_000)));
      assert.deepEqual(answers, [false, false, false]);
      cut[Symbol.dispose]();
      await sim.run(10_000);
      assert.ok(await world.call(former, "increment", "k0", 60_000));
      await world.check();
    },
  );
}

extendedScenario("reads and queries without leases are linearizable under random faults", {
  ...once,
  seeds: 2,
}, (sim) => randomFaults(sim, "disk", false));

Deno.test("the check catches a primary that answers before its backups have the change", async () => {
  const original = Object.getOwnPropertyDescriptor(Term.prototype, "committed")!;
  Object.defineProperty(Term.prototype, "committed", {
    value(this: Term) {
      original.get!.call(this)().catch(() => {});
      return Promise.resolve();
    },
  });
  try {
    await assert.rejects(async () => {
      for (let seed = 1; seed <= 10; seed++) {
        await simulate(withSeed(once, seed), (sim) => randomFaults(sim, "disk"));
      }
    }, /not linearizable/);
  } finally {
    Object.defineProperty(Term.prototype, "committed", original);
  }
});
