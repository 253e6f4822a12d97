// Senders other than calls, with more to send than their link carries. Requests are shed like calls.
// The others are slowed, and leave room for calls.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineMessage, defineService, defineTopic, type Node } from "../../../mod.ts";
import { type LinkConditions, simulatedNode, type Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { capacity, checkCapacity, networks, offer, valuesFor } from "../overload.ts";

const once = { seeds: 1, stopNodes: false };
const bytes = z.instanceof(Uint8Array);
const meter = defineService("meter", {
  version: 1,
  methods: {
    read: { input: z.void(), output: z.int() },
    dump: { input: z.void(), output: bytes },
    count: { input: z.void(), stream: z.int() },
  },
});
const note = defineMessage("custom.note", bytes);
const question = defineMessage("custom.question", bytes, z.int());
const news = defineTopic("news", bytes);

async function start(sim: Simulation, network: Partial<LinkConditions>) {
  const { value: host } = await sim.node("a", simulatedNode({}));
  const plugins = { static: { seeds: ["a:7000"] } };
  const { value: worker } = await sim.node(
    "worker",
    simulatedNode({ node: { type: "rhizomorph" }, plugins }),
  );
  host.serve(meter, {
    read: () => 21,
    dump: () => sim.random.bytes(20_000),
    async *count() {
      for (let at = 0; at < 10; at++) yield at;
    },
  });
  await worker.client(meter).read();
  sim.link("worker", "a", network);
  const values = valuesFor(sim, network);
  let made = 0;
  return { host, worker, nextValue: () => values[made++ % values.length] };
}

type Send = (value: Uint8Array, at: number) => Promise<unknown>;

/** Each connects a sender to a receiver, which calls `arrived` for each value. */
type Connect = (from: Node, to: Node, arrived: () => void) => Send | Promise<Send>;

function messages(reliability: "best-effort" | "high" | "guaranteed"): Connect {
  return (from, to, arrived) => {
    to.handle(note, arrived);
    return (value) => from.send(to.id, note, value, { reliability });
  };
}

const slowed: Record<string, Connect> = {
  "best-effort messages": messages("best-effort"),
  "acknowledged messages": messages("high"),
  "guaranteed messages": messages("guaranteed"),
  "topic values": async (from, to, arrived) => {
    await to.subscribe(news, {}, arrived);
    return (value) => from.publish(news, {}, value);
  },
  "latent writes": (from, to, arrived) => {
    const store = from.store("notes", bytes, { tier: "latent" });
    const changes = to.store("notes", bytes, { tier: "latent" }).watchAll();
    Array.fromAsync(changes, (records) => records.forEach(arrived)).catch(() => {});
    return (value, at) => store.set(`${at}`, value);
  },
};

async function checkSlowed(sim: Simulation, kind: string, network: Partial<LinkConditions>) {
  const { host, worker, nextValue } = await start(sim, network);
  let arrivals = 0;
  const send = await slowed[kind](worker, host, () => void arrivals++);
  const seconds = 12;
  const startSeconds = 2;
  const sending = offer(sim, 3 * capacity, seconds, (at) => send(nextValue(), at));
  const calling = offer(sim, 2, seconds, () => worker.client(meter).read());
  await sim.run(1000 * startSeconds);
  const earlier = arrivals;
  await sim.run(1000 * (seconds - startSeconds));
  const share = (arrivals - earlier) / (seconds - startSeconds) / capacity;
  assert.ok(share >= 0.7, `${share} of the capacity has arrived`);
  assert.deepEqual(await calling, { answered: 2 * seconds });
  assert.deepEqual(await sending, { answered: 3 * capacity * seconds });
  await sim.until(() => arrivals === 3 * capacity * seconds, 60_000);
}

const sampled = ["best-effort messages over a slow link", "requests over a slow link"];

for (const [name, network] of Object.entries(networks)) {
  const declare = (kind: string, claim: string, run: (sim: Simulation) => Promise<void>): void => {
    const subject = `${kind} over ${name}`;
    (sampled.includes(subject) ? scenario : extendedScenario)(`${subject} ${claim}`, once, run);
  };
  for (const kind of Object.keys(slowed)) {
    declare(kind, "all arrive, and fail no call", (sim) => checkSlowed(sim, kind, network));
  }
  declare("requests", "lose only their surplus", async (sim) => {
    const { host, worker, nextValue } = await start(sim, network);
    host.handle(question, () => 21);
    await checkCapacity(sim, () => worker.request("a", question, nextValue()));
  });
}

scenario("answers that fill a link hold up no message and no stream", once, async (sim) => {
  const { host, worker } = await start(sim, { bytesPerSecond: 1_250_000 });
  let arrivals = 0;
  worker.handle(note, () => void arrivals++);
  let isOver = false;
  const callers = Array.from({ length: 32 }, async () => {
    while (!isOver) await worker.client(meter).dump();
  });
  await sim.run(1000);
  const senders = (["best-effort", "high", "guaranteed"] as const).map((reliability) =>
    host.send("worker", note, new Uint8Array(1), { reliability })
  );
  const streaming = Array.fromAsync(worker.client(meter).count(), () => arrivals++);
  await sim.until(() => arrivals === 13, 3000).finally(() => isOver = true);
  await Promise.all([...callers, ...senders, streaming]);
});
