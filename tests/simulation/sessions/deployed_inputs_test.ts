// Values that outlive a deploy: the inputs of timers and of idempotent calls, and enums in a state.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { once } from "./fixture.ts";
import { type Program, ProgramCluster } from "./program.ts";

/** One version of an application whose refunds are logged in the state. */
function shop(version: number, input: z.ZodType<object>, retiredFields?: string[]) {
  const definition = defineSession("order", {
    version,
    retiredFields,
    shards: 4,
    state: z.object({ log: z.array(z.any()) }),
    methods: {
      refund: { input, output: z.int() },
      setTimer: { input: z.any(), output: z.void() },
      log: { input: z.void(), output: z.array(z.any()), readOnly: true },
    },
  });
  const program: Program = (node) =>
    node.host(definition, {
      create: () => ({ log: [] }),
      refund: (it, { state }) => state.log.push(it),
      setTimer: (timer, { setTimer }) =>
        setTimer("t", { method: "refund", after: "30s", attempts: 2, ...timer }),
      log: (_, { state }) => state.log,
    });
  return { definition, program };
}

const card = z.object({ to: z.enum(["card"]) });
const v1 = shop(1, card);
const v2 = shop(2, z.object({ to: z.enum(["card", "voucher"]), cents: z.int().optional() }));
const newInputs = [{ to: "card", cents: 500 }, { to: "voucher" }];

extendedScenario("a timer with a new input moves its shard to a newer host", once, async (sim) => {
  const cluster = await ProgramCluster.start(sim, "abc", v2.program);
  for (const input of newInputs) {
    await cluster.deploy("c", v2.program);
    await sim.run(5000);
    const session = cluster.node("a").session(v2.definition, cluster.keyOn("order", "c", input.to));
    await session.setTimer({ input });
    await cluster.deploy("c", v1.program);
    await sim.run(40_000);
    assert.deepEqual(await session.log(), [input]);
  }
});

scenario("after a rollback, only timers with a new input wait", once, async (sim) => {
  const cluster = await ProgramCluster.start(sim, "a", v2.program);
  const session = (at: number) => cluster.node("a").session(v1.definition, `${at}`);
  const inputs = [...newInputs, { to: "card" }, { to: "card", unknownToBoth: 1 }];
  const logs = () => Promise.all(inputs.map((_, at) => session(at).log()));
  for (const [at, input] of inputs.entries()) await session(at).setTimer({ input });
  await cluster.deploy("a", v1.program);
  await sim.run(120_000);
  assert.deepEqual(await logs(), [[], [], [{ to: "card" }], [{ to: "card" }]]);
  await cluster.deploy("a", v2.program);
  await sim.run(35_000);
  assert.deepEqual((await logs()).slice(0, 2).flat(), newInputs);
});

scenario("a repeating timer keeps its input for the version that set it", once, async (sim) => {
  const cluster = await ProgramCluster.start(sim, "a", v2.program);
  const session = () => cluster.node("a").session(v1.definition, "k");
  await session().setTimer({ input: newInputs[0], every: "30s" });
  await sim.run(35_000);
  await cluster.deploy("a", v1.program);
  await sim.run(60_000);
  assert.deepEqual(await session().log(), [newInputs[0]]);
  // A later version may drop the field on purpose.
  await cluster.deploy("a", shop(3, card, ["cents"]).program);
  await sim.run(30_000);
  assert.deepEqual((await session().log())[1], { to: "card" });
});

scenario("an idempotency key matches the same call after a deploy", once, async (sim) => {
  const first = shop(1, z.object({ to: z.string(), cents: z.int() }));
  const cluster = await ProgramCluster.start(sim, "a", first.program);
  const refund = (input: object, idempotencyKey = "r1") =>
    cluster.node("a").session(first.definition, "k").refund(input, { idempotencyKey });
  assert.equal(await refund({ to: "card", cents: 5 }), 1);
  // As in release 3, inputs that parse to the same value are the same.
  assert.equal(await refund({ cents: 5, to: "card", unknown: 1 }), 1);
  const input = z.object({ cents: z.int(), to: z.string(), currency: z.string().default("EUR") });
  await cluster.deploy("a", shop(2, input).program);
  assert.equal(await refund({ cents: 5, to: "card" }), 1);
  await assert.rejects(refund({ to: "card", cents: 6 }), { code: "invalid_argument" });
  assert.equal(await refund({ to: "card", cents: 6 }, "r2"), 2);
  await sim.run(60_000);
  await cluster.deploy("a", first.program);
  // The restart extends the key's life, which rewrites its row.
  await sim.run(560_000);
  assert.equal(await refund({ to: "card", cents: 6 }, "r2"), 2);
});

scenario("an idempotency key matches although the handler changes its input", once, async (sim) => {
  const { definition } = shop(1, z.any());
  const cluster = await ProgramCluster.start(sim, "a", (node) =>
    node.host(definition, {
      create: () => ({ log: [] }),
      refund: (it, { state }) => state.log.push(Object.assign(it, { done: true })),
      setTimer() {},
      log: () => [],
    }));
  const session = cluster.node("a").session(definition, "k");
  for (const _ of [1, 2]) assert.equal(await session.refund({}, { idempotencyKey: "r1" }), 1);
});

scenario(
  "old code reads a state with a new enum value, but cannot change it",
  once,
  async (sim) => {
    const order = (version: number, statuses: string[]) =>
      defineSession("order", {
        version,
        state: z.object({ status: z.enum(statuses), count: z.int() }),
        methods: {
          add: { input: z.string().optional(), output: z.int() },
          status: { input: z.void(), output: z.string(), readOnly: true },
        },
      });
    const [older, newer] = [order(1, ["open"]), order(2, ["open", "held"])];
    const program = (definition: typeof older): Program => (node) =>
      node.host(definition, {
        create: () => ({ status: "open", count: 0 }),
        add: (status, { state }) => (state.status = status ?? state.status, ++state.count),
        status: (_, { state }) => state.status,
      });
    const cluster = await ProgramCluster.start(sim, "abc", program(newer));
    const session = cluster.node("a").session(older, cluster.keyOn("order", "c"));
    await session.add("held");
    await cluster.deploy("c", program(older));
    await sim.run(5000);
    assert.equal(await session.status(), "held");
    await assert.rejects(session.add(undefined), { code: "internal" });
    await cluster.deploy("c", program(newer));
    assert.equal(await session.add(undefined), 2);
  },
);
