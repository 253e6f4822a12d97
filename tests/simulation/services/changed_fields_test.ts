// A caller and a host disagree on a field: no call loses it silently.
import assert from "node:assert/strict";
import { z } from "zod";
import {
  defineQueue,
  defineService,
  defineSession,
  defineWorkflow,
  type Node,
} from "../../../mod.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";

const once = { seeds: 1, runs: 1 };
const before = z.object({ description: z.string(), at: z.date().optional() });
const after = z.object({ summary: z.string(), at: z.date().optional() });
const edit = { description: "edited" };
const refused = { code: "unavailable", mayHaveRun: false, message: /field "description"/ };

async function start(sim: Simulation, names: string): Promise<Node[]> {
  const plugins = { static: { seeds: [...names].map((it) => `${it}:7000`) }, raft: true };
  const nodes: Node[] = [];
  for (const name of names) nodes.push((await sim.node(name, simulatedNode({ plugins }))).value);
  await sim.run(10_000);
  return nodes;
}

function postsOf(version: number, schema: z.ZodObject, retiredFields?: string[]) {
  return defineService("posts", {
    version,
    retiredFields,
    methods: {
      save: { input: schema.partial(), output: z.string() },
      saveAll: { input: z.void(), upload: schema.partial(), output: z.int() },
      get: { input: z.void(), output: schema },
    },
  });
}

function serve(node: Node, definition: ReturnType<typeof postsOf>) {
  return node.serve(definition, {
    save: (input) => JSON.stringify(input),
    saveAll: async (_, { upload }) => (await Array.fromAsync(upload)).length,
    get: () => ({ description: "text", summary: "text" }),
  });
}

scenario("a service's call goes to a server that has its fields, or fails", once, async (sim) => {
  const [a, b, c] = await start(sim, "abc");
  const old = serve(a, postsOf(1, before));
  const renamed = serve(b, postsOf(2, after));
  await sim.run(2000);
  const client = c.client(postsOf(1, before));
  for (let round = 0; round < 10; round++) {
    assert.equal(await client.save(edit), JSON.stringify(edit));
    assert.deepEqual(await client.get(), { description: "text" });
  }
  await old[Symbol.asyncDispose]();
  await assert.rejects(client.save(edit), refused);
  await assert.rejects(client.get(), refused);
  await assert.rejects(client.saveAll(undefined, [{}, edit]), { ...refused, mayHaveRun: true });
  assert.equal(await client.save({}), "{}");
  await sim.until(() => /callers on "c".*"description"/.test(`${b.health().reasons}`));

  await renamed[Symbol.asyncDispose]();
  serve(b, postsOf(2, after, ["description"]));
  assert.equal(await client.save(edit), "{}");
  await sim.until(() => b.health().status === "healthy");
});

scenario("a server whose schemas are not in the directory is asked for them", once, async (sim) => {
  const [a, b] = await start(sim, "ab");
  serve(a, postsOf(2, after.extend({ large: z.int().optional().describe("x".repeat(70_000)) })));
  await assert.rejects(b.client(postsOf(1, before)).save(edit), refused);
  assert.equal(await b.client(postsOf(1, before)).save({}), "{}");
});

function postOf(version: number, state: z.ZodObject) {
  const methods = {
    update: { input: state.partial(), output: z.void() },
    get: { input: z.void(), output: state, readOnly: true },
  };
  return defineSession("post", { version, shards: 1, state, methods });
}

for (const version of [1, 2]) {
  scenario(`a host of version ${version} gets no field that it would drop`, once, async (sim) => {
    const [a, b] = await start(sim, "ab");
    await a.host(postOf(version, after), {
      create: () => ({ summary: "" }),
      update: (changes, { state }) => void Object.assign(state, changes),
      get: (_, { state }) => state,
    }).whenReady();
    const old = postOf(1, before);
    const post = b.session(old, "p");
    await assert.rejects(post.update(edit), refused);
    await assert.rejects(post.get(), refused);
    await assert.rejects(b.transaction((tx) => tx.session(old, "p").update(edit)), refused);
    const inputs = Array.from({ length: 20 }, (_, at) => at % 5 === 4 ? edit : {});
    const outcomes = await Promise.allSettled(inputs.map((it) => post.update(it)));
    assert.deepEqual(
      outcomes.map((it) => it.status === "rejected"),
      inputs.map((it) => it === edit),
    );
  });
}

scenario(
  "stored work runs without a field that no schema declares",
  once,
  async (sim) => {
    const [node] = await start(sim, "a");
    const ran: unknown[] = [];
    const hostReminders = (version: number, input: z.ZodObject) => {
      const methods = { plan: { input, output: z.void() }, fire: { input, output: z.void() } };
      const type = defineSession("reminder", { version, shards: 1, state: z.int(), methods });
      const serving = node.host(type, {
        create: () => 0,
        plan: (input, context) => context.setTimer("due", { method: "fire", input, after: "20s" }),
        fire: (input) => void ran.push(input),
      });
      return { type, serving };
    };
    const old = hostReminders(1, z.looseObject({}));
    await node.session(old.type, "r").plan(edit);
    await old.serving[Symbol.asyncDispose]();
    hostReminders(2, after.partial());

    const queueOf = (version: number, input: z.ZodObject) =>
      defineQueue("edits", { version, input });
    await node.queue(queueOf(1, z.looseObject({}))).add(edit);
    node.work(queueOf(2, after.partial()), (input) => void ran.push(input));

    const reviewOf = (edit: z.ZodObject) =>
      defineWorkflow("review", { version: 1, input: z.int(), output: z.any(), signals: { edit } });
    node.host(reviewOf(after.partial()), (_, run) => run.signal("edit"));
    const run = await node.workflow(reviewOf(z.looseObject({})), "r").start(1);
    await run.signal("edit", edit);
    ran.push(await run.result());

    await sim.until(() => ran.length === 3);
    assert.deepEqual(ran, [{}, {}, {}]);
  },
);
