// Each kind of work at half, 1.2 and 3 times its capacity, over three networks. Computing is free in
// virtual time, so the capacity is that of a link, or of a service's `concurrency`.
import assert from "node:assert/strict";
import { z } from "zod";
import {
  defineQueue,
  defineService,
  defineSession,
  defineTable,
  defineWorkflow,
  type Node,
} from "../../../mod.ts";
import { type LinkConditions, simulatedNode, type Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { capacity, checkCapacity, networks, offer, valuesFor } from "../overload.ts";
import { once } from "../sessions/fixture.ts";
import { sleep } from "../sessions/program.ts";

const bytes = z.instanceof(Uint8Array);
const sink = defineService("sink", {
  version: 1,
  methods: {
    take: { input: bytes, output: z.void() },
    render: { input: z.int(), output: z.void() },
    save: { input: z.int(), output: bytes, idempotent: true },
  },
});
const blobs = defineTable("blob", {
  state: z.object({ group: z.int(), bytes }),
  indexes: { byGroup: { on: ["group"] } },
});
const inbox = defineSession("inbox", {
  version: 1,
  shards: 2,
  state: z.object({ count: z.int() }),
  methods: { receive: { input: bytes, output: z.void() } },
});
const uploads = defineQueue("upload", { version: 1, input: bytes });
const review = defineWorkflow("review", { version: 1, input: bytes, output: z.void() });

type Request = (node: Node, value: Uint8Array, at: number) => Promise<unknown>;

/** Each piece of work moves one value over the link, except for the limited calls. */
const kinds: Record<string, Request> = {
  "calls": (node, value) => node.client(sink).take(value),
  "limited calls": (node, _value, at) => node.client(sink).render(at),
  "session calls": (node, value, at) => node.session(inbox, `${at}`).receive(value),
  "calls to one key": (node, value) => node.session(inbox, "hot").receive(value),
  "puts to one key": (node, value) => node.table(blobs).put("hot", { group: 1, bytes: value }),
  "puts": (node, value, at) => node.table(blobs).put(`${at}`, { group: 1, bytes: value }),
  "gets": (node) => node.table(blobs).get("stored"),
  "pages": (node) => node.table(blobs).index("byGroup", { group: 0 }).page(),
  "transactions": (node, value, at) =>
    node.transaction((tx) => tx.session(inbox, `${at}`).receive(value)),
  "jobs": (node, value) => node.queue(uploads).add(value),
  "runs": (node, value, at) => node.workflow(review, `${at}`).start(value),
};

function serve(node: Node): void {
  const render = async () => void await sleep(1000);
  const save = (length: number) => crypto.getRandomValues(new Uint8Array(length));
  node.serve(sink, { take() {}, render, save }, { concurrency: { render: capacity } });
  node.host(blobs);
  node.host(inbox, {
    create: () => ({ count: 0 }),
    receive: (_, { state }) => void state.count++,
  });
  node.host(review, () => {});
}

async function start(sim: Simulation): Promise<{ host: Node; worker: Node }> {
  const policy = { allow: [{ nodes: ["worker"], read: ["sessions"] }] };
  const { value: host } = await sim.node("a", simulatedNode({ plugins: { raft: true, policy } }));
  serve(host);
  const plugins = { static: { seeds: ["a:7000"] }, raft: true };
  const asWorker = simulatedNode({ node: { type: "rhizomorph" }, plugins });
  const { value: worker } = await sim.node("worker", asWorker);
  await sim.run(5000);
  return { host, worker };
}

async function check(sim: Simulation, kind: string, network: Partial<LinkConditions>) {
  const { host, worker } = await start(sim);
  const values = valuesFor(sim, network);
  let made = 0;
  const request = () => kinds[kind](worker, values[made % values.length], made++);
  await host.table(blobs).put("stored", { group: 0, bytes: values[0] });
  await request();
  sim.link("worker", "a", network);
  // A freed place is idle until a waiting call has heard of it and has arrived, here for about 0.5 s.
  const idlesLong = kind === "limited calls" && network === networks["a jittery link"];
  await checkCapacity(sim, request, idlesLong ? 0.6 : undefined);
}

const sampled = ["calls over a jittery link", "limited calls over a LAN"];

for (const kind of Object.keys(kinds)) {
  for (const [name, network] of Object.entries(networks)) {
    const subject = `${kind} over ${name}`;
    const declare = sampled.includes(subject) ? scenario : extendedScenario;
    declare(`${subject} lose only their surplus`, once, (sim) => check(sim, kind, network));
  }
}

scenario("a call that has changed something is not refused afterwards", once, async (sim) => {
  const { worker } = await start(sim);
  sim.link("worker", "a", { bytesPerSecond: 1_250_000 });
  // The answers take 4 s, which is more than half of their timeout.
  const save = () => worker.client(sink).save(50_000, { attempts: 1 });
  await Promise.all(Array.from({ length: 100 }, save));
});

scenario("health names the work that a node keeps refusing, until that ends", once, async (sim) => {
  const { worker } = await start(sim);
  const flood = offer(sim, 2 * capacity, 20, (at) => worker.client(sink).render(at));
  await sim.run(8000);
  assert.equal(worker.health().status, "healthy");
  await sim.run(10_000);
  const { status, reasons, reports } = worker.health();
  assert.equal(status, "degraded");
  assert.match(reasons.join(), /overloaded .* refusing some calls of sink\/render/);
  assert.ok(Object.values(reports).every((it) => it.status === "healthy" || it.allowsDeploy));
  await flood;
  await sim.run(5000);
  assert.equal(worker.health().status, "healthy");
});
