// Old and new schemas meet in every kind of stored value and stored work. The seed chooses where the
// new field is, whether the schemas are strict, and which nodes have the new code.
import assert from "node:assert/strict";
import { z } from "zod";
import {
  defineMessage,
  defineQueue,
  defineSession,
  defineTable,
  defineWorkflow,
} from "../../../mod.ts";
import { asClient } from "../../../testing.ts";
import { scenario } from "../harness.ts";
import { ProgramCluster } from "../sessions/program.ts";

const names = ["a", "b", "c"];
const open = { authorize: () => true };

/** Each place wraps the schema or the value of the object that gets the new fields. */
const places = [
  { schema: (it) => it, value: (it) => it, inner: (it) => it },
  {
    schema: (it, object) => object({ line: it }),
    value: (it) => ({ line: it }),
    inner: (it) => it.line,
  },
  {
    schema: (it, object) => object({ lines: z.array(it) }),
    value: (it) => ({ lines: [it] }),
    inner: (it) => it.lines[0],
  },
];

function definitionsOf(place, object, isNew: boolean) {
  let references = 0;
  const added = { cents: z.int().optional(), reference: z.int().default(() => ++references) };
  const schema = place.schema(
    object({ id: z.string(), note: z.string(), ...isNew && added }),
    object,
  );
  const write = { input: schema, output: z.void() };
  return {
    schema,
    table: defineTable("table", { state: schema, shards: 3 }),
    session: defineSession("session", {
      version: 1,
      shards: 3,
      state: schema,
      methods: {
        assign: write,
        remind: { input: z.string(), output: z.void() },
        reminded: write,
        read: { input: z.void(), output: z.any(), readOnly: true },
      },
    }),
    queue: defineQueue("queue", { version: 1, input: schema }),
    message: defineMessage("custom.message", schema),
    request: defineMessage("custom.request", schema, z.null()),
    workflow: defineWorkflow("workflow", {
      version: 1,
      shards: 3,
      input: schema,
      signals: { more: schema },
    }),
  };
}

scenario("no field is lost between two schemas", { seeds: 24, runs: 1 }, async (sim) => {
  const place = places[sim.seed % 3];
  const object = sim.seed % 2 === 0 ? z.object : z.strictObject;
  const [older, newer] = [false, true].map((isNew) => definitionsOf(place, object, isNew));
  const newValue = (id: string) => place.value({ id, note: "new", cents: 5 });
  const oldValue = (id: string) => place.value({ id, note: "old" });

  /** The inputs that handlers have got, by the id of their work. */
  const attempts = new Map<string, object[]>();
  function record(input): number {
    const inner = place.inner(input);
    return attempts.getOrInsert(inner.id, []).push(inner);
  }
  function failOnce(input): void {
    if (record(input) === 1) throw new Error("The first attempt fails.");
  }
  const programOf = (code) => (node) => {
    const newValueOf = code === newer ? newValue : undefined;
    node.host(code.table, {}, open);
    node.work(code.queue, failOnce, open);
    node.handle(code.message, failOnce);
    node.handle(code.request, (input) => (record(input), null));
    node.host(code.workflow, async (input, run) => {
      await run.step("start", () => failOnce(input));
      const more = await run.signal("more");
      await run.step("signal", () => failOnce(more));
    }, open);
    return node.host(code.session, {
      create: (key) => oldValue(key),
      assign: (state, context) => void (context.state = state),
      remind(id, { setTimer }) {
        if (newValueOf) setTimer(id, { method: "reminded", after: "1m", input: newValueOf(id) });
      },
      reminded: failOnce,
      read: (_, { state }) => state,
    }, open);
  };

  // The new code stores values and timers.
  const cluster = await ProgramCluster.start(sim, names.join(""), programOf(newer));
  const keys = ["k1", "k2", "k3", "k4"];
  const expected = new Set<string>();
  for (const key of keys) {
    const node = cluster.node("a");
    await node.table(newer.table).put(key, newValue(key));
    await node.session(newer.session, key).assign(newValue(key));
    await node.store("store", newer.schema).set(key, newValue(key));
    await node.session(newer.session, key).remind(`timer ${key}`);
    expected.add(`timer ${key}`);
  }

  // All nodes are rolled back, and the old code writes all the fields that it knows.
  for (const name of names) await cluster.deploy(name, programOf(older));
  for (const key of keys) {
    const node = cluster.node("b");
    await node.table(older.table).put(key, oldValue(key));
    await node.session(older.session, key).assign(oldValue(key));
    await node.store("store", older.schema).update(key, () => oldValue(key));
  }

  // One node gets the new code. Nodes and a gateway's client then send work with the new field.
  const upgraded = names[Math.floor(sim.seed / 6) % 3];
  await cluster.deploy(upgraded, programOf(newer));
  async function send(id: string, sending: (value: unknown) => Promise<unknown>) {
    const isAccepted = await sending(newValue(id)).then(() => true, () => false);
    if (isAccepted) expected.add(id);
    return isAccepted;
  }
  for (const name of names) {
    const node = cluster.node(name);
    for (const [who, caller] of [["node", node], ["page", asClient(node, { name: "jwt:ada" })]]) {
      for (const key of keys.slice(0, 2)) {
        const id = `${who} ${name} ${key}`;
        assert.ok(await send(`job ${id}`, (it) => caller.queue(newer.queue).add(it)), id);
        const run = caller.workflow(newer.workflow, id);
        if (await send(`run ${id}`, (it) => run.start(it))) {
          await send(`signal ${id}`, (it) => run.signal("more", it));
        }
      }
    }
    const sender = cluster.node(upgraded);
    const guaranteed = { reliability: "guaranteed" } as const;
    await send(`message ${name}`, (it) => sender.send(name, newer.message, it, guaranteed));
    const isAnswered = await send(
      `request ${name}`,
      (it) => sender.request(name, newer.request, it),
    );
    assert.equal(isAnswered, name === upgraded);
  }
  await sim.run(90_000);
  for (const name of names) await cluster.deploy(name, programOf(newer));
  await sim.run(10 * 60_000);

  // A stored value keeps the fields that its reader does not know.
  for (const key of keys) {
    const node = cluster.node("c");
    const values = {
      table: await node.table(newer.table).get(key),
      session: await node.session(newer.session, key).read(),
      store: await node.store("store", newer.schema).get(key),
    };
    for (const [kind, value] of Object.entries(values)) {
      const { note, cents } = place.inner(value);
      assert.deepEqual({ kind, note, cents }, { kind, note: "old", cents: 5 });
    }
  }
  // Work waits for code that knows the fields which its sender declares, and has one input.
  assert.deepEqual([...expected.difference(attempts)], []);
  for (const [id, inputs] of attempts) {
    assert.equal(inputs[0].cents, 5, id);
    if (!id.startsWith("request")) assert.ok(inputs.length > 1, id);
    for (const input of inputs) assert.deepEqual(input, inputs[0], id);
  }
});
