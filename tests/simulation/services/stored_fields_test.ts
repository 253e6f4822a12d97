// Stored work waits for code that has its fields or retires them, and holds up no other work.
import assert from "node:assert/strict";
import { z } from "zod";
import {
  defineMessage,
  defineQueue,
  defineSession,
  defineWorkflow,
  type Node,
} from "../../../mod.ts";
import { scenario } from "../harness.ts";
import { Cluster, logged, once } from "../queues/fixture.ts";

/** What one deploy declares. No deploy raises `version`. */
interface Code {
  readonly schema: z.ZodType;
  readonly retiredFields?: string[];
}

const order = z.object({ order: z.string() });
const older: Code = { schema: order };
const inEuros = z.int().transform((cents) => cents / 100);
const newer: Code = { schema: order.extend({ cents: inEuros.optional() }) };
const retiring: Code = { schema: order, retiredFields: ["cents"] };
const partial = { order: "partial", cents: 500 };
const whole = { order: "whole" };

const flowOf = ({ schema, retiredFields }: Code, version = 1) =>
  defineWorkflow("refund", {
    version,
    shards: 1,
    input: schema,
    output: z.any(),
    signals: { refund: schema, go: z.null() },
    retiredFields,
  });
const queueOf = ({ schema, retiredFields }: Code) =>
  defineQueue("refunds", { version: 1, input: schema, retiredFields });
const messageOf = ({ schema, retiredFields }: Code, name: string) =>
  defineMessage(`custom.${name}`, schema, { retiredFields });
const runOf = (node: Node, id: string) => node.workflow(flowOf(newer), id);

interface Kind {
  serve(node: Node, code: Code, run: (input: unknown) => void): void;
  /** Sends an input with the newer code. */
  send(node: Node, input: typeof whole): Promise<unknown>;
}

const servesInput: Kind["serve"] = (node, code, run) =>
  node.host(flowOf(code), (input, body) => body.step("refund", () => run(input)));
const servesSignal: Kind["serve"] = (node, code, run) =>
  node.host(flowOf(code), async (_, body) => {
    const value = await body.signal("refund", { timeout: "5s" });
    await body.step("refund", () => run(value));
  });
const start = { input: whole };

const kinds: Record<string, Kind> = {
  "job": {
    serve: (node, code, run) => node.work(queueOf(code), run),
    send: (node, input) => node.queue(queueOf(newer)).add(input),
  },
  "committed job": {
    serve: (node, code, run) => node.work(queueOf(code), run),
    send: (node, input) => node.transaction((tx) => tx.queue(queueOf(newer)).add(input)),
  },
  "guaranteed message": {
    serve: (node, code, run) =>
      [partial, whole].map((it) => node.handle(messageOf(code, it.order), run)),
    send: (node, input) =>
      node.send("a", messageOf(newer, input.order), input, { reliability: "guaranteed" }),
  },
  "start": { serve: servesInput, send: (node, input) => runOf(node, input.order).start(input) },
  "committed start": {
    serve: servesInput,
    send: (node, input) =>
      node.transaction((tx) => tx.workflow(flowOf(newer), input.order).start(input)),
  },
  "signal": {
    serve: servesSignal,
    async send(node, input) {
      const run = await runOf(node, input.order).start(whole);
      await run.signal("refund", input);
    },
  },
  "committed signal": {
    serve: servesSignal,
    send: (node, input) =>
      node.transaction((tx) =>
        tx.workflow(flowOf(newer), input.order).signal("refund", input, { start })
      ),
  },
};

const outcomes = [
  ["has", newer, { order: "partial", cents: 5 }],
  ["retires", retiring, { order: "partial" }],
] as const;

for (const [name, kind] of Object.entries(kinds)) {
  for (const [verb, next, expected] of outcomes) {
    scenario(`a ${name} waits for code that ${verb} its field`, once, async (sim) => {
      let code = older;
      const ran: unknown[] = [];
      const run = (input: unknown): void => void ran.push(input);
      const cluster = await Cluster.start(sim, "a", (node) => kind.serve(node, code, run));
      const { value: sender } = await cluster.add("sender");
      await sim.run(2000);
      await kind.send(sender, partial);
      await kind.send(sender, whole);
      await sim.run(2000);
      assert.deepEqual(ran, [whole]);

      for (const deployed of [older, next]) {
        await sim.run(10_000);
        assert.deepEqual(ran, [whole]);
        assert.notEqual(cluster.reasons, "");
        code = deployed;
        await sim.stop("a");
        await sim.restart("a");
      }
      await sim.run(20_000);
      assert.deepEqual(ran, [whole, expected]);
      assert.equal(cluster.reasons, "");
    });
  }
}

for (const [verb, next, expected] of outcomes) {
  scenario(`after a rollback, a timer waits for code that ${verb} its field`, once, async (sim) => {
    const typeOf = ({ schema, retiredFields }: Code) =>
      defineSession("refunds", {
        version: 1,
        shards: 1,
        state: z.int(),
        retiredFields,
        methods: {
          plan: { input: z.any(), output: z.void() },
          refund: { input: schema, output: z.void() },
        },
      });
    let code = newer;
    const ran: unknown[] = [];
    const { node } = await Cluster.start(sim, "a", (node) =>
      node.host(typeOf(code), {
        create: () => 0,
        plan: (input, { setTimer }) =>
          setTimer(input.order, { method: "refund", input, after: "30s", attempts: 1 }),
        refund: (input) => void ran.push(input),
      }));
    for (const input of [partial, whole]) await node.session(typeOf(newer), "k").plan(input);
    for (const [deployed, runs] of [[older, [whole]], [next, [whole, expected]]] as const) {
      code = deployed;
      await sim.stop("a");
      await sim.restart("a");
      await sim.run(120_000);
      assert.deepEqual(ran, runs);
    }
    assert.match(JSON.stringify(logged(sim, /timer failed/)), /lacks the field \\"cents/);
  });
}

for (const field of ["input", "signal"]) {
  scenario(`a rollback blocks a run whose stored ${field} has a new field`, once, async (sim) => {
    let code = newer;
    const cluster = await Cluster.start(
      sim,
      "a",
      (node) =>
        node.host(flowOf(code), async (input, body) => {
          await body.signal("go");
          return [input, await body.signal("refund")];
        }),
    );
    const deploy = async (next: Code): Promise<void> => {
      code = next;
      await sim.stop("a");
      await sim.restart("a");
    };
    const run = () => runOf(cluster.node, "r");
    await run().start(field === "input" ? partial : whole);
    await run().signal("refund", field === "signal" ? partial : whole);
    await deploy(older);
    await run().signal("go", null);
    await sim.run(2000);
    assert.match((await run().get()).reason, new RegExp(`the ${field}.* lacks the field "cents"`));
    await deploy(newer);
    assert.deepEqual((await run().result()).flatMap((it) => it.cents ?? []), [5]);
  });
}

scenario(
  "a signal keeps its field until its run continues on a newer version",
  once,
  async (sim) => {
    const { node } = await Cluster.start(sim, "a", (node) => {
      node.host(flowOf(older), async (input, body) => {
        await body.signal("go");
        return body.continueAsNew(input, flowOf(newer, 2));
      });
      node.host(flowOf(newer, 2), (_, body) => body.signal("refund"));
    });
    await node.workflow(flowOf(older), "r").start(whole);
    const run = node.workflow(flowOf(newer, 2), "r");
    await run.signal("refund", partial);
    await run.signal("go", null);
    assert.deepEqual(await run.result(), { order: "partial", cents: 5 });
  },
);

scenario("a run that is blocked on its input can be cancelled", once, async (sim) => {
  const { node } = await Cluster.start(sim, "a", (node) => servesInput(node, older, assert.fail));
  const run = await runOf(node, "r").start(partial);
  await sim.run(1000);
  assert.equal((await run.get()).state, "blocked");
  await run.cancel();
  await assert.rejects(run.result(), { code: "cancelled" });
});

scenario("a run that completes with unreceived signals logs them", once, async (sim) => {
  const { node } = await Cluster.start(
    sim,
    "a",
    (node) => node.host(flowOf(newer), (_, body) => body.signal("go")),
  );
  const run = await runOf(node, "r").start(whole);
  await run.signal("refund", partial);
  await run.signal("go", null);
  await run.result();
  assert.partialDeepStrictEqual(logged(sim, /never received/), [
    { id: "r", signals: "refund", count: 1 },
  ]);
});
