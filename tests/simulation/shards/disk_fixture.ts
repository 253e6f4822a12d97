// Hosts of accounts whose disks can be damaged, with a record of all that was acknowledged.
import assert from "node:assert/strict";
import { join } from "node:path";
import { z } from "zod";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { coordination } from "../../../core/contracts/coordination.ts";
import { codeOf, defineSession, type Node } from "../../../mod.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { DamagedDisk } from "../damaged_disk.ts";
import { assertHeals } from "../liveness.ts";

const parts = {
  version: 1,
  shards: 3,
  state: z.object({ entries: z.array(z.int()) }),
  methods: {
    book: { input: z.int(), output: z.void() },
    bookLater: { input: z.object({ id: z.int(), ms: z.number() }), output: z.void() },
    entries: { input: z.void(), output: z.array(z.int()) },
  },
} as const;
export const account = defineSession("account", parts);
/** The types of a world that has several. Hosts take their time to host the last one. */
const severalTypes = [account, defineSession("savings", parts), defineSession("loan", parts)];

export interface DiskWorldOptions {
  /** Spreads the keys over three session types. */
  readonly hasSeveralTypes?: boolean;
}

export const keys = Array.from({ length: 8 }, (_, at) => `k${at}`);
const table = "acknowledged";
// A simulation replaces the functions of `Deno`.
const { makeTempDirSync, removeSync } = Deno;

interface Change {
  readonly kind: "call" | "timer" | "transfer" | "store";
  /** The keys that must have the change's id, all or none. A write to the store has none. */
  readonly keys: readonly string[];
  outcome: "acknowledged" | "refused" | "unknown";
}

export class DiskWorld implements Disposable {
  readonly hosts: SimNode<Node>[] = [];
  readonly disks = new Map<SimNode<Node>, DamagedDisk>();
  caller!: SimNode<Node>;
  readonly #folder = makeTempDirSync({ prefix: "mycnet-disks-" });
  readonly #changes: Change[] = [];

  constructor(readonly sim: Simulation, readonly copies: number, readonly types = [account]) {}

  static async start(
    sim: Simulation,
    names: string,
    copies = 3,
    { hasSeveralTypes }: DiskWorldOptions = {},
  ): Promise<DiskWorld> {
    const types = hasSeveralTypes ? severalTypes : [account];
    const world = new DiskWorld(sim, Math.min(copies, names.length), types);
    const seeds = [...names.slice(0, 3)].map((it) => `${it}:7000`);
    const plugins = {
      "static": { seeds },
      "raft": true,
      "replication-log": { copies: world.copies },
    };
    for (const name of names) await world.#addHost(name, simulatedNode({ plugins }));
    world.caller = await sim.node("u", simulatedNode({ node: { type: "rhizomorph" }, plugins }));
    for (const key of keys.slice(0, types.length)) {
      await world.session(key).entries(undefined, { timeout: "60s" });
    }
    await world.heal();
    return world;
  }

  get nodes(): SimNode<Node>[] {
    return [...this.hosts, this.caller];
  }

  get acknowledged(): number {
    return this.#changes.filter((it) => it.outcome === "acknowledged").length;
  }

  typeOf(key: string) {
    return this.types[Math.max(0, keys.indexOf(key)) % this.types.length];
  }

  session(key: string) {
    return this.caller.value.session(this.typeOf(key), key);
  }

  ownerOf(key: string): SimNode<Node> {
    const routes = this.caller.value.get(replicationLog).routes(this.typeOf(key).name);
    return this.hosts.find(({ name }) => name === routes.owner(routes.shardOf(key)!))!;
  }

  heal(limitMs?: number): Promise<void> {
    return assertHeals(this.sim, this.nodes, { copies: this.copies, limitMs });
  }

  /** Makes one change from a node, and records its outcome. */
  async change(
    kind: Change["kind"],
    [from, to]: readonly string[],
    { value: node } = this.caller,
  ): Promise<void> {
    const change: Change = {
      kind,
      keys: { call: [from], timer: [from], transfer: [from, to], store: [] }[kind],
      outcome: "unknown",
    };
    const id = this.#changes.push(change) - 1;
    const options = { timeout: 3000 };
    try {
      if (kind === "call") await node.session(this.typeOf(from), from).book(id, options);
      else if (kind === "timer") {
        const ms = this.sim.random.float() * 3000;
        await node.session(this.typeOf(from), from).bookLater({ id, ms }, options);
      } else if (kind === "store") {
        const then = [{ table, key: `${id}`, value: Uint8Array.of(1) }];
        await node.get(coordination).commit({ then }, options);
      } else {
        await node.transaction(async (tx) => {
          for (const key of [from, to]) await tx.session(this.typeOf(key), key).book(id);
        }, options);
      }
      change.outcome = "acknowledged";
      this.sim.note(`change ${id} (${kind} of ${change.keys}) is acknowledged`);
    } catch (error) {
      if (codeOf(error) === undefined) this.sim.fail(`a failure without a code: ${error}`);
      if (kind === "call" && error.mayHaveRun === false) change.outcome = "refused";
    }
  }

  /** Makes one change of each key. */
  changeAll(): Promise<unknown> {
    return Promise.all(keys.map((it) => this.change("call", [it])));
  }

  /** Makes random changes from all running nodes while `during` runs. */
  async underLoad(during: () => Promise<void>): Promise<void> {
    const { sim, sim: { random } } = this;
    let isOver = false;
    const load = async () => {
      for (let inFlight = 0; !isOver; await sim.run(random.float() * 150)) {
        const node = random.pick([...this.nodes, this.caller]);
        if (node.state !== "running" || inFlight >= 8) continue;
        const from = random.pick(keys);
        const pair = [from, random.pick(keys.filter((it) => it !== from))];
        const kind = random.pick(["call", "call", "timer", "transfer", "store"] as const);
        inFlight++;
        // A node that crashes never ends its calls.
        Promise.race([this.change(kind, pair, node), sim.run(3500)]).then(() => inFlight--);
      }
    };
    await Promise.all([load(), during().finally(() => isOver = true)]);
  }

  /** Every acknowledged change is there once, no refused one is, and no transfer is half applied. */
  async assertIntact(): Promise<void> {
    await this.sim.run(3000); // The last timers are due by then.
    // After a jump of the clock, a timer may be up to a minute late.
    if (await this.#check(true)) return;
    await this.sim.run(60_000);
    await this.#check(false);
  }

  [Symbol.dispose](): void {
    removeSync(this.#folder, { recursive: true });
  }

  /** Returns false if a timer has not fired, and may be late. */
  async #check(mayBeLate: boolean): Promise<boolean> {
    const found = new Map<number, string[]>();
    for (const key of keys) {
      for (const id of await this.session(key).entries(undefined, { timeout: "10s" })) {
        found.getOrInsert(id, []).push(key);
      }
    }
    const { entries } = await this.caller.value.get(coordination).read(table);
    for (const { key } of entries) found.set(Number(key), []);
    let isComplete = true;
    this.#changes.forEach(({ kind, keys, outcome }, id) => {
      if (!found.has(id)) {
        if (mayBeLate && kind === "timer") return void (isComplete &&= outcome !== "acknowledged");
        return assert.notEqual(outcome, "acknowledged", `change ${id} of [${keys}] was lost`);
      }
      assert.notEqual(outcome, "refused", `change ${id} was refused, but took effect`);
      assert.deepEqual(found.get(id), keys.toSorted(), `change ${id} was half applied or repeated`);
    });
    return isComplete;
  }

  #hostLate(node: Node, type: typeof account, { node: machine }: DamagedDisk): void {
    if (machine.state === "running" && machine.value === node) hostType(node, type);
  }

  async #addHost(name: string, start: ReturnType<typeof simulatedNode>): Promise<void> {
    const disk = new DamagedDisk(this.sim, join(this.#folder, name));
    disk.node = await this.sim.node(name, async (host, context) => {
      const node = await start(host, context);
      disk.mount(node);
      for (const type of this.types) {
        if (type !== severalTypes.at(-1)) hostType(node, type);
        else host.after(1 + this.sim.random.float() * 1000, () => this.#hostLate(node, type, disk));
      }
      return node;
    });
    this.hosts.push(disk.node);
    this.disks.set(disk.node, disk);
  }
}

function hostType(node: Node, type: typeof account): void {
  node.host(type, {
    create: () => ({ entries: [] }),
    book: (id, { state }) => void state.entries.push(id),
    bookLater: ({ id, ms }, { setTimer }) =>
      setTimer(`${id}`, { method: "book", input: id, after: Math.ceil(ms) + 1 }),
    entries: (_, { state }) => state.entries,
  });
}
