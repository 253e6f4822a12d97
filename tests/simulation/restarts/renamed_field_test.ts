// A field is renamed by rolling restarts: in one step, and as docs/guides/changing-fields.md says.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineService, defineSession, type Node } from "../../../mod.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";

const once = { seeds: 1, runs: 1 };
const text = z.string();
const retiredFields = ["description"];

/** A program that writes all of `fields`, and reads one. */
function programOf(
  version: number,
  fields: z.ZodRawShape,
  reads: string,
  retiredFields?: string[],
) {
  const state = z.object({ ...fields, slug: text, at: z.date() });
  const post = defineSession("post", {
    version,
    retiredFields,
    shards: 4,
    state,
    methods: {
      get: { input: z.void(), output: state.optional(), readOnly: true },
      insert: { input: state, output: z.void() },
      update: { input: state.partial(), output: state },
    },
    indexes: { bySlug: { on: ["slug"], unique: true } },
  });
  const changes = (value: string) =>
    Object.fromEntries(Object.keys(fields).map((it) => [it, value]));
  return { post, reads, changes };
}

type Program = ReturnType<typeof programOf>;

const original = programOf(1, { description: text }, "description");
const expanded = programOf(2, { description: text, summary: text.optional() }, "description");
const switched = programOf(
  3,
  { description: text.optional(), summary: text },
  "summary",
  retiredFields,
);
const contracted = programOf(4, { summary: text }, "summary", retiredFields);

/** Stands for the application's HTTP routes. It answers with the error, if there is one. */
const front = defineService("front", {
  version: 1,
  methods: { edit: { input: z.tuple([text, z.int()]), output: text.optional() } },
});

/** Three supervised nodes, which serve requests until they drain. */
async function start(sim: Simulation) {
  const names = ["a", "b", "c"];
  const plugins = { static: { seeds: names.map((it) => `${it}:7000`) }, raft: true };
  const startNode = simulatedNode({ node: { supervised: true }, plugins });
  const nodes: SimNode<Node>[] = [];
  const serving = new Map<Node, Program>();
  let program = original;
  for (const name of names) {
    const started = await sim.node(name, async (host, context) => {
      const node = await startNode(host, context);
      const own = program;
      node.serve(front, { edit: ([key, edits]) => request(node, own, key, edits).catch(String) });
      node.host(own.post, {
        create: () => ({ ...own.changes(""), slug: "", at: new Date(0) }),
        get: (_, { state }) => state,
        insert: (state, context) => void (context.state = state),
        update: (changes, { state }) => Object.assign(state, changes),
      }).whenReady().then(() => serving.set(node, own));
      void node.closed.then(() => {
        serving.delete(node);
        if (node.restarting) return sim.restart(name);
      });
      return node;
    });
    nodes.push(started);
  }
  await sim.run(20_000);
  const deploy = async (next: Program): Promise<void> => {
    program = next;
    await nodes[0].value.cluster.rollingRestart({ delay: "3s", timeout: "45s" });
    await sim.until(() =>
      [...serving.values()].filter((it) => it === next).length === names.length
    );
    await sim.run(5000);
  };
  return { nodes, serving, deploy };
}

scenario("a rename in one step stops at the first node, and can be undone", once, async (sim) => {
  const { nodes, serving, deploy } = await start(sim);
  await assert.rejects(deploy(programOf(2, { summary: text }, "summary")), {
    message: /version 2 of "post" breaks the callers.*"description"/,
  });
  assert.deepEqual([...serving.values()].map((it) => it.post.version).sort(), [1, 1, 2]);
  await deploy(original);
  assert.deepEqual(nodes.flatMap((it) => it.value.health().reasons), []);
});

/** Inserts a post, or checks the last edit of one and makes another. */
async function request(node: Node, program: Program, key: string, edits: number): Promise<void> {
  const { post, reads, changes } = program;
  const next = changes(`${edits + 1}`);
  if (edits === 0) return node.session(post, key).insert({ ...next, slug: key, at: new Date(0) });
  const { state } = await node.sessions(post).index("bySlug", { slug: key }).first();
  assert.equal(state[reads], `${edits}`);
  if (edits % 2 === 0) return void await node.session(post, key).update(next);
  await node.transaction(async (tx) => {
    assert.equal((await tx.session(post, key).get())[reads], `${edits}`);
    await tx.session(post, key).update(next);
  });
}

extendedScenario(
  "expand, switch and contract fail no request and lose no edit",
  once,
  async (sim) => {
    const { nodes, serving, deploy } = await start(sim);
    const edits = new Map<string, number>();
    const failures: unknown[] = [];
    let isDone = false;
    const load = [0, 1, 2].map(async (user) => {
      for (let round = 0; !isDone; round++) {
        const key = `${user}/${Math.floor(round / 10)}`;
        const ready = [...serving.keys()].filter((it) => it.ready);
        const node = ready[(user + round) % ready.length];
        const count = edits.get(key) ?? 0;
        const failure = await node.client(front).edit([key, count], { node: node.id });
        if (failure === undefined) edits.set(key, count + 1);
        else failures.push(failure);
        await sim.run(500);
      }
    });
    await sim.run(5000);
    await deploy(expanded);
    await nodes[0].value.sessions(expanded.post).updateMany({ prefix: "" }, (state) => {
      state.summary = state.description;
    });
    for (const program of [switched, expanded, switched, contracted]) await deploy(program);
    isDone = true;
    await Promise.all(load);
    assert.deepEqual(failures, []);
    const stored = await Array.fromAsync(nodes[0].value.sessions(contracted.post).list());
    assert.deepEqual(new Map(stored.map((it) => [it.key, Number(it.state.summary)])), edits);
    assert.deepEqual(nodes.flatMap((it) => it.value.health().reasons), []);
  },
);
