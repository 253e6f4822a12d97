/** A client in a new process, which uses each feature before that feature's code is loaded. */
import assert from "node:assert/strict";
import { z } from "zod";
import {
  createNode,
  defineMessage,
  defineQueue,
  defineSession,
  defineWorkflow,
} from "../../../mod.ts";

const input = z.object({ n: z.int() });
export const note = defineMessage("custom.note", input);
export const askForNotes = defineMessage("custom.ask", z.boolean(), z.null());
export const jobs = defineQueue("jobs", { version: 1, input, output: z.int() });
export const flow = defineWorkflow("flow", { version: 1, input, output: z.int() });
export const counter = defineSession("counter", {
  version: 1,
  state: input,
  methods: { add: { input: z.int(), output: z.int() } },
  indexes: { byCount: { on: ["n"] } },
});

/** Makes three calls at once with one object, which it changes in between. */
export function thrice(call) {
  const value = { n: 0 };
  return Promise.all([1, 2, 3].map((n) => call(Object.assign(value, { n }))));
}

const cases = {
  async calls(node) {
    const invalid = { code: "invalid_argument" };
    assert.throws(() => node.cron("job", "never", () => {}), invalid);
    assert.throws(() => node.elect("", () => {}), invalid);
    assert.throws(() => node.store("", input), invalid);
    const cronRun = Promise.withResolvers();
    assert.ok(node.cron("job", "* * * * * *", cronRun.resolve).next instanceof Date);
    const store = node.store("store", input);
    const queue = node.queue(jobs);
    const notes = [];
    node.handle(note, ({ n }) => void notes.push(n));
    const [results, runs] = await Promise.all([
      thrice((it) => queue.add(it).then(({ id }) => queue.result(id))),
      thrice((it) => node.workflow(flow, `${it.n}`).start(it).then((run) => run.result())),
      thrice((it) => store.set(`${it.n}`, it)),
      node.request("server", askForNotes, true),
      new Promise((resolve) => node.elect("leader", resolve)),
      cronRun.promise,
    ]);
    const stored = (await store.list()).map((it) => it.value.n);
    for (const [name, it] of Object.entries({ results, stored, notes, runs })) {
      assert.deepEqual(it, [1, 2, 3], name);
    }
  },
  async transaction(node) {
    await node.transaction(async (tx) => {
      await tx.session(counter, "a").add(5);
      await tx.queue(jobs).add({ n: 5 });
      await tx.workflow(flow, "5").start({ n: 5 });
    });
    assert.equal(await node.session(counter, "a").add(0), 5);
    // The query reaches the host, which lets no client read its shards.
    await assert.rejects(node.sessions(counter).index("byCount", { n: 5 }).page(), /on "server"/);
  },
  async stop(node) {
    await Promise.all([
      thrice((it) => node.send("server", note, { ...it }, { reliability: "guaranteed" })),
      node.queue(jobs).add({ n: 4 }),
      node.stop(),
    ]);
  },
};

if (import.meta.main) {
  const [name, stateDir, seed] = Deno.args;
  await using node = await createNode({
    config: false,
    node: { cluster: "bench", stateDir, id: "client", type: "hyphae" },
    plugins: { admin: false, static: { seeds: [seed] } },
  });
  await node.request("server", askForNotes, false);
  await cases[name](node);
}
