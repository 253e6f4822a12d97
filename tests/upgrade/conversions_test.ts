// The upgrade of a type whose schema converts values, which only the previous release allows.
import assert from "node:assert/strict";
import { z } from "zod";
import * as runtime from "../../mod.ts";
import { simulate, simulatedNode } from "../../simulation.ts";
import { previousRelease } from "./releases.ts";
import { Runtime } from "./runtimes.ts";

const current = { ...runtime, simulatedNode };
const patient = { timeout: "60s" };
const price = z.number().transform((euros) => 100 * euros);
const name = z.string();

async function load(release: Runtime) {
  return {
    ...await import(`file://${release.path}mod.ts`),
    ...await import(`file://${release.path}simulation.ts`),
  };
}

/** Starts nodes that run `programs.get(name)`, which a test replaces between restarts. */
async function startNodes(sim, programs: Map<string, { code; host(node): { whenReady() }[] }>) {
  const plugins = { static: { seeds: [...programs.keys()].map((it) => `${it}:7000`) }, raft: true };
  const nodes = new Map();
  const hosted = new Map();
  for (const name of programs.keys()) {
    const start = async (host, context) => {
      const program = programs.get(name)!;
      const node = await program.code.simulatedNode({ plugins })(host, context);
      hosted.set(name, program.host(node));
      return node;
    };
    nodes.set(name, await sim.node(name, start));
  }
  const whenReady = async (): Promise<void> => {
    for (const it of [...hosted.values()].flat()) await it.whenReady();
    await sim.run(5000);
  };
  await whenReady();
  return { nodes, whenReady };
}

/** The deploys of the upgrade step: each one's definition, what it writes, and how it reads cents. */
const both = (euros: number) => ({ price: euros, cents: 100 * euros });
const retiredFields = ["price"];
const steps = {
  original: {
    parts: { version: 1, state: z.object({ name, price }) },
    write: (euros: number) => ({ price: euros }),
    read: (it) => it.price,
  },
  expanded: {
    parts: { version: 2, state: z.object({ name, price, cents: z.int().optional() }) },
    write: both,
    read: (it) => it.price,
  },
  switched: {
    parts: {
      version: 3,
      retiredFields,
      state: z.object({ name, price: price.optional(), cents: z.int() }),
    },
    write: both,
    read: (it) => it.cents,
  },
  contracted: {
    parts: { version: 4, retiredFields, state: z.object({ name, cents: z.int() }) },
    write: (euros: number) => ({ cents: 100 * euros }),
    read: (it) => it.cents,
  },
};

function programOf(code, step) {
  const type = code.defineTable("product", { ...step.parts, shards: 3 });
  return { code, step, type, host: (node) => [node.host(type)] };
}

/** Writes the prices of a few products through each running node in turn, and checks each read. */
class Load {
  readonly euros = new Map<string, number>();
  /** The node that is about to stop, and so gets no request. */
  stopping: string | undefined;
  request: Promise<void> = Promise.resolve();
  count = 0;
  isOver = false;

  constructor(readonly nodes, readonly programs) {}

  async run(): Promise<void> {
    while (!this.isOver) {
      const names = [...this.nodes.keys()].filter((it) => it !== this.stopping);
      this.request = this.#use(names[++this.count % names.length], `k${this.count % 7}`);
      await this.request;
      await new Promise((resolve) => setTimeout(resolve, 100));
    }
  }

  async #use(node: string, key: string): Promise<void> {
    const { step, type } = this.programs.get(node);
    const table = this.nodes.get(node).value.table(type);
    const record = await table.get(key, patient);
    if (record !== undefined) assert.equal(step.read(record), 100 * this.euros.get(key)!);
    const fields = step.write(this.count);
    const kind = record === undefined ? 0 : this.count % 5;
    if (kind < 2) await table.put(key, { name: key, ...fields }, patient);
    else if (kind < 4) await table.update(key, fields, patient);
    else return void await table.update(key, { name: `${this.count}` }, patient);
    this.euros.set(key, this.count);
  }
}

Deno.test("a conversion moves to the callers under load, and each deploy can be rolled back", async () => {
  await using release = await Runtime.of(previousRelease);
  const previous = await load(release);
  await simulate({ seed: 1, runs: 1 }, async (sim) => {
    const programs = new Map([..."abc"].map((it) => [it, programOf(previous, steps.original)]));
    const { nodes, whenReady } = await startNodes(sim, programs);
    const table = () => nodes.get("a").value.table(programs.get("a")!.type);
    await table().put("untouched", { name: "Tea", price: 3 }, patient);
    const load = new Load(nodes, programs);
    const deploy = async (code, step): Promise<void> => {
      for (const [name, node] of nodes) {
        load.stopping = name;
        await load.request;
        await node.stop();
        programs.set(name, programOf(code, step));
        await node.start();
        load.stopping = undefined;
        await whenReady();
      }
      assert.equal(step.read(await table().get("untouched", patient)), 300);
    };
    const upgrade = async (): Promise<void> => {
      await deploy(previous, steps.expanded);
      await table().updateMany({ prefix: "" }, (it) => void (it.cents = it.price));
      await deploy(previous, steps.switched);
      await deploy(previous, steps.expanded);
      await deploy(previous, steps.switched);
      for (const code of [previous, current, previous, current]) {
        await deploy(code, steps.contracted);
      }
      load.isOver = true;
    };
    await Promise.all([load.run(), upgrade()]);
    assert.ok(load.count > 500, `only ${load.count} requests ran`);
    for (const [key, euros] of load.euros) {
      assert.equal((await table().get(key, patient)).cents, 100 * euros);
    }
  });
});

const converting = z.object({
  name,
  price,
  at: z.iso.datetime().transform((it) => new Date(it)),
  status: z.enum(["new", "sold"]).catch("new"),
  lines: z.array(z.object({ price })),
}).transform((it) => ({ ...it, slug: it.name.toLowerCase() }));
const asStored = z.object({
  name,
  price: z.number(),
  at: z.date(),
  status: z.enum(["new", "sold"]),
  lines: z.array(z.object({ price: z.number() })),
  slug: z.string(),
});

Deno.test("what the previous release has stored through conversions opens whole", async () => {
  await using release = await Runtime.of(previousRelease);
  const previous = await load(release);
  const at = new Date(5);
  const input = { name: "Tea", price: 5, at: at.toISOString(), status: "?", lines: [{ price: 2 }] };
  const stored = {
    name: "Tea",
    price: 500,
    at,
    status: "new",
    lines: [{ price: 200 }],
    slug: "tea",
  };
  const methods = {
    add: { input: z.int(), output: z.unknown() },
    rename: { input: name, output: z.void() },
  };
  const rename = (name: string, { state }) => void (state.name = name);
  const add = (cents: number, { state }) => (state.price += cents, state);
  const programWith = (code, state) => {
    const table = code.defineTable("product", { state, shards: 1 });
    const type = code.defineSession("cart", { version: 1, state, shards: 1, methods });
    const host = (
      node,
    ) => [node.host(table), node.host(type, { create: () => input, add, rename })];
    return { code, table, type, host };
  };
  await simulate({ seed: 1, runs: 1 }, async (sim) => {
    const before = programWith(previous, converting);
    const programs = new Map([["a", before]]);
    const { nodes, whenReady } = await startNodes(sim, programs);
    const node = nodes.get("a");
    await node.value.table(before.table).put("k", input);
    await node.value.session(before.type, "k").rename("Tee");
    await node.value.store("prices", converting).set("k", input);
    await node.stop();

    assert.throws(() => programWith(current, converting), /has a transform/);
    const after = programWith(current, asStored);
    programs.set("a", after);
    await node.start();
    await whenReady();
    const table = node.value.table(after.table);
    assert.deepEqual(await table.get("k"), stored);
    assert.deepEqual(await node.value.store("prices", converting).get("k"), stored);
    const changed = { ...stored, price: 501 };
    assert.deepEqual(await table.update("k", (it) => ({ price: it.price + 1 })), changed);
    await node.value.session(after.type, "k").add(1);
    assert.deepEqual(await node.value.session(after.type, "k").add(0), {
      ...changed,
      name: "Tee",
      slug: "tee",
    });
  });
});
