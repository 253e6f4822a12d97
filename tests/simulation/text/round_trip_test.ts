/** Any string, as a value, key, id or name, comes back unchanged or is refused. */
import assert from "node:assert/strict";
import fc from "fast-check";
import { z } from "zod";
import {
  defineQueue,
  defineService,
  defineSession,
  defineWorkflow,
  type Node,
} from "../../../mod.ts";
import { userId } from "../../../plugins/data/shared/jobs.ts";
import { awkwardTexts, texts } from "../../harness/texts.ts";
import { Bank, once, patient } from "../backups/fixture.ts";
import { scenario } from "../harness.ts";

const any = { input: z.any(), output: z.any() };
const echo = defineService("echo", { version: 1, methods: { value: any, context: any } });
const note = defineSession("note", {
  version: 1,
  shards: 2,
  state: z.object({ value: z.any().optional() }),
  methods: { set: any, get: any, key: any, setTimer: any },
});
const copies = defineQueue("copies", { version: 1, ...any });
const flow = defineWorkflow("flow", { version: 1, ...any, signals: { go: z.any() } });

function setUp(node: Node): void {
  node.serve(echo, {
    value: (value) => value,
    context: (_, { affinity, metadata }) => ({ affinity, metadata }),
  });
  node.host(note, {
    create: () => ({}),
    set: (value, { state }) => state.value = value,
    get: (_, { state }) => state.value,
    key: (_, { key, state }) => state.value && key,
    setTimer: (name, { setTimer }) => setTimer(name, { method: "set", input: name, after: 1 }),
  });
  node.work(copies, (value) => value);
  node.host(flow, async ({ name = "step", value }, run) => {
    const stepped = await run.step(name, () => value);
    return { id: run.id, value: stepped };
  });
}

/** Writes `text`, and returns how to read it. `id` is unique and harmless. */
type Path = (node: Node, text: string, id: string) => Promise<(node: Node) => unknown>;

/** These may refuse nothing. */
const values: Record<string, Path> = {
  async call(node, text) {
    const [[key, set]] = await node.client(echo).value(new Map([[text, new Set([text])]]), {
      node: "b",
    });
    return () => set.has(text) && key;
  },
  async store(node, text, id) {
    await node.store("values", z.string()).set(id, text);
    return (node) => node.store("values", z.string()).get(id);
  },
  async state(node, text, id) {
    await node.session(note, id).set(text);
    return (node) => node.session(note, id).get(null);
  },
  async "transaction's result"(node, text, id) {
    await node.transaction(() => text, { ...patient, idempotencyKey: id });
    return (node) => node.transaction(() => null, { ...patient, idempotencyKey: id });
  },
  async job(node, text, id) {
    await node.queue(copies).add(text, { id });
    return (node) => node.queue(copies).result(id);
  },
  async run(node, value, id) {
    await node.workflow(flow, id).start({ value });
    return async (node) => (await node.workflow(flow, id).result()).value;
  },
};

const storeKey = (tier): Path => async (node, text, id) => {
  await node.store(id, z.int(), { tier }).set(text, 1);
  return async (node) => (await node.store(id, z.int(), { tier }).list())[0].key;
};
const storeName = (tier): Path => async (node, text) => {
  await node.store(text, z.string(), { tier }).set("key", text);
  return (node) => node.store(text, z.string(), { tier }).get("key");
};

const names: Record<string, Path> = {
  async field(node, text) {
    const echoed = await node.client(echo).value({ [text]: 1 }, { node: "b" });
    return () => Object.keys(echoed)[0];
  },
  async metadata(node, text) {
    const seen = await node.client(echo).context(null, { node: "b", metadata: { [text]: text } });
    return () => seen.metadata[text];
  },
  async affinity(node, affinity) {
    const seen = await node.client(echo).context(null, { node: "b", affinity });
    return () => seen.affinity;
  },
  async "call's idempotency key"(node, text) {
    const echoed = await node.client(echo).value(text, { node: "b", idempotencyKey: text });
    assert.ok(text.isWellFormed(), "a frame cannot carry this key");
    return () => echoed;
  },
  "store's key": storeKey("primary"),
  "store's name": storeName("primary"),
  "latent store's key": storeKey("latent"),
  "latent store's name": storeName("latent"),
  async "session's key"(node, text) {
    await node.session(note, text).set(true);
    return (node) => node.session(note, text).key(null);
  },
  async "session's idempotency key"(node, text) {
    const set = (node) => node.session(note, "keyed").set(text, { idempotencyKey: text });
    await set(node);
    return set;
  },
  async "transaction's idempotency key"(node, text) {
    await node.transaction(() => text, { ...patient, idempotencyKey: text });
    return (node) => node.transaction(() => null, { ...patient, idempotencyKey: text });
  },
  async timer(node, text, id) {
    await node.session(note, id).setTimer(text);
    return (node) => node.session(note, id).get(null);
  },
  async "job's id and key"(node, text) {
    await node.queue(copies).add(1, { id: text, key: text });
    return async (node) => {
      const { id, key } = await node.queue(copies).get(text);
      return id === key && id;
    };
  },
  async "run's id and step's name"(node, text) {
    // An invalid name would fail the run, not its start.
    const step = userId.accepts(text) ? text : "step";
    await node.workflow(flow, text).start({ name: step });
    return async (node) => {
      const { id } = await node.workflow(flow, text).result();
      const { steps: [{ name }] } = await node.workflow(flow, text).get();
      return name === step && id;
    };
  },
};

scenario("text survives calls, storage, a restart and a restore", once, async (sim) => {
  const cluster = await Bank.start(sim, "ab", { setUp });
  const samples = new Set([...awkwardTexts, ...fc.sample(texts, { seed: sim.seed, numRuns: 20 })]);
  const written = [];
  const problems: string[] = [];
  for (const [path, write] of Object.entries({ ...values, ...names })) {
    for (const text of samples) {
      const label = `${path}, ${text.length} characters, ${escape(text.slice(0, 8))}`;
      try {
        written.push({ label, text, read: await write(cluster.node, text, `id${written.length}`) });
      } catch (error) {
        const mayRefuse = path in names && text !== "plain";
        const isRefusal = ["invalid_argument", "too_large"].includes(error.code);
        if (!mayRefuse || !isRefusal) problems.push(`${label}: ${error}`);
      }
    }
  }
  const check = async ({ node }: Bank, when: string) => {
    await sim.run(20_000);
    for (const { label, text, read } of written) {
      const found = await Promise.try(read, node).catch((error) => error);
      if (found !== text) problems.push(`${label}: ${found?.message ?? "changed"}`);
    }
    assert.equal(problems.length, 0, `${when}:\n${problems.join("\n")}`);
  };
  await check(cluster, "at first");
  for (const host of cluster.hosts) host.crash();
  for (const host of cluster.hosts) await host.start();
  await check(cluster, "after a restart");
  const restored = await Bank.start(sim, "x", { setUp });
  await restored.restore(await cluster.backUp());
  await check(restored, "after a restore");
});
