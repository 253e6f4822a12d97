// What a client that stops reading, or waits for a place, may hold up.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineQueue, defineService, defineTable, defineTopic } from "../../../mod.ts";
import { publicGateway } from "../../../plugin.ts";
import { simulatedNode } from "../../../simulation.ts";
import { asClient } from "../../../testing.ts";
import { scenario } from "../harness.ts";
import { once, sleep } from "../workflows/fixture.ts";
import { base, gatewayFor } from "./page_network.ts";

const bytes = z.instanceof(Uint8Array);
const files = defineService("files", {
  version: 1,
  methods: {
    read: { input: z.int(), stream: bytes, idempotent: true },
    patient: { input: z.int(), stream: bytes, idempotent: true, timeout: "10m" },
    store: { input: z.int(), upload: bytes, output: z.void() },
  },
});
const open = { authorize: () => true };

async function start(sim) {
  const plugins = { file: {}, raft: { bootstrap: true }, "public-gateway": gatewayFor(["files"]) };
  const { value: node } = await sim.node("a", simulatedNode({ plugins }));
  function* read(chunks: number) {
    for (let at = 0; at < chunks; at++) yield new Uint8Array(65_536);
  }
  async function store(seconds: number, { upload }) {
    for await (const _ of upload) await sleep(seconds * 1000);
  }
  await node.serve(files, { read, patient: read, store }, { ...open, concurrency: 1 }).whenReady();
  const send = (path: string, init = {}) =>
    node.get(publicGateway).fetch(new Request(`${base}/files/${path}`, init));
  return { node, send };
}

const asEvents = { method: "POST", headers: { "content-type": "application/json" }, body: "100" };

for (const [form, init] of [["a file", {}], ["events", asEvents]]) {
  scenario(`a download as ${form} ends when it is not read, and not before`, once, async (sim) => {
    const { send } = await start(sim);
    for await (const _ of (await send("read?input=100", init)).body) await sleep(5000);
    const stalled = await send("read?input=100", init);
    await sim.run(50_000);
    assert.equal((await send("read?input=0")).status, 429);
    await sim.run(10_000);
    assert.equal((await send("read?input=0")).status, 200);
    const end = await stalled.text().catch((error) => error.message);
    assert.match(end.slice(-500), /has not read the response for 60000 ms/);
  });
}

scenario("a method's longer timeout lets a download pause", once, async (sim) => {
  const { send } = await start(sim);
  const paused = await send("patient?input=100");
  await sim.run(300_000);
  assert.equal((await paused.bytes()).length, 100 * 65_536);
});

scenario("an upload waits for a place half as long as for progress", once, async (sim) => {
  const { send } = await start(sim);
  const store = () => send("store?input=10", { method: "PUT", body: "text" });
  const answers = await Promise.all([store(), store(), store()]);
  assert.deepEqual(answers.map((it) => it.status).sort(), [200, 200, 429]);
  const { detail } = await answers.find((it) => !it.ok).json();
  assert.match(detail, /no capacity/);
});

scenario("`asClient` downloads a file, also an empty one", once, async (sim) => {
  const { node } = await start(sim);
  const { read } = asClient(node, { name: "ada" }).client(files);
  assert.equal((await read(2, { as: "blob" })).size, 2 * 65_536);
  assert.equal((await read(0, { as: "blob" })).size, 0);
});

scenario("a page that stops reading leaves its node healthy", once, async (sim) => {
  const { node } = await start(sim);
  const news = defineTopic("news", z.string());
  const notes = defineTable("notes", { state: z.object({ text: z.string() }), shards: 1 });
  const renders = defineQueue("renders", { version: 1, input: z.void(), output: z.void() });
  const textOf = (second: number) => `${second}`.padEnd(50_000);
  await node.serveTopic(news, open).whenReady();
  await node.host(notes, {}, open).whenReady();
  await node.work(renders, async (_, { progress }) => {
    for (let second = 0; second < 100; second++) {
      progress(`${second}`.padEnd(500));
      await sleep(1000);
    }
  }, open).whenReady();
  await node.queue(renders).add(undefined, { id: "j" });
  const page = asClient(node, { name: "ada" });
  const streams = [
    page.topic(news).subscribe({}),
    page.session(notes, "n").watch(),
    page.queue(renders).watch("j"),
  ];
  for (const it of streams) void it[Symbol.asyncIterator]().next();
  for (let second = 0; second < 120; second++) {
    await node.publish(news, {}, textOf(second));
    await node.table(notes).put("n", { text: textOf(second) });
    await sim.run(1000);
    assert.deepEqual(node.health().reasons, []);
  }
});
