// `simulateWorkflow` finds the mistakes in users' workflows, and no others.
import assert from "node:assert/strict";
import { detached, NonRetryableError } from "../../../mod.ts";
import { simulateWorkflow } from "../../../simulation.ts";
import { hostOrders, order } from "../queues/fixture.ts";
import { flow, queueOf, throwing, workflowOf } from "./fixture.ts";

const [child, jobs, day] = [workflowOf({}, "child"), queueOf(), 86_400_000];
const undisturbed = { crashes: () => false };

/** Tests a body, which gets a list for its effects. */
const check = (body, options?) =>
  simulateWorkflow(async ({ host, client }) => {
    const effects = [];
    await host((node) => {
      node.host(flow, (_, run) => body(run, effects));
      node.work(jobs, (it) => void effects.push(it));
    });
    const run = await client.workflow(flow, "r").start(null);
    return { result: await run.result().catch((it) => it.code), effects };
  }, options);

Deno.test("the clock jumps through 30 days of sleeps", async () => {
  const { result } = await check(async (run) => {
    const start = run.now();
    for (let at = 0; at < 30; at++) await run.sleep(`day ${at}`, "1d");
    return run.now() - start;
  }, undisturbed);
  assert.ok(result >= 30 * day && result < 30 * day + 1000, result);
});

Deno.test("no crash changes keys, recorded values, signals, children, jobs or sessions", async () => {
  const { results, keys, count, days } = await simulateWorkflow(async ({ host, client, sleep }) => {
    const [keys, start] = [new Set(), Date.now()];
    await host((node) => {
      hostOrders(node, jobs);
      node.work(jobs, (_, { id }) => (keys.add(id), id));
      node.host(child, async (isLast, run) => {
        await run.step("key", (it) => void keys.add(it.idempotencyKey));
        await run.sleep("wait", "5d");
        return isLast ? [run.id, run.now(), run.random()] : run.continueAsNew(true);
      });
      node.host(flow, async (_, run) => [
        await run.signal("go", { timeout: "1d" }),
        await run.signal("go", { timeout: "3d" }),
        await Promise.all([run.child("child", child, false), run.job("job", jobs, null)]),
        await run.transaction("count", (tx) => tx.session(order, "ada").count()),
      ]);
    });
    const run = await client.workflow(flow, "r").start(null);
    await sleep("2d");
    await run.signal("go", "late");
    const results = await run.result();
    results.push(await (await client.workflow(child, "second").start(true)).result());
    const count = await client.session(order, "ada").count();
    return { results, keys, count, days: Math.round((Date.now() - start) / day) };
  });
  assert.deepEqual([results[0], results[1], keys.size, count, days], [undefined, "late", 4, 0, 17]);
});

Deno.test("a step and its undo have three points each", async () => {
  const points = [];
  await check(async (run) => {
    await run.step("a", () => {}, { undo() {} });
    await run.step("b", throwing(new NonRetryableError("no")));
  }, { crashes: (it) => points.push(it.replace(' of the run "r" of "flow"', "")) });
  const expected = ['the step "a"', 'the step "b"', 'the undo of the step "a"']
    .flatMap((it) => [`before ${it}`, `after ${it}`, `after storing ${it}`]);
  assert.deepEqual(points.sort(), expected.sort());
});

Deno.test("the seed determines the random numbers", async () => {
  const draw = (seed) => check((run) => run.random(), { seed });
  assert.deepEqual(await draw(1), await draw(1));
  assert.notDeepEqual(await draw(1), await draw(2));
});

Deno.test("no crash changes the time that a body reads", async () => {
  const { result } = await check(async (run) => {
    await run.step("a", () => {});
    const start = Date.now();
    await run.sleep("wait", "1d");
    return Date.now() - start;
  });
  assert.ok(result >= day, result);
});

let outside = 0;
const mistakes = {
  "a step that ignores its key": [
    (run, effects) => run.step("pay", () => void effects.push(5)),
    /crash after the step "pay" .* changes the test's value.*\[ 5 \].*\[ 5, 5 \]/s,
  ],
  "an undo that ignores its key": [async (run, effects) => {
    await run.step("pay", () => {}, { undo: () => effects.push(-5) });
    throw new Error("no");
  }, /crash after the undo of the step "pay"/],
  "a job that ignores its id": [(run) => run.job("pay", jobs, 5), /a crash .* changes the test's/],
  "a branch on a variable that a step sets": [async (run) => {
    let isPaid = false;
    await run.step("pay", () => isPaid = true);
    await run.step(isPaid ? "ship" : "remind", () => {});
  }, /crash after storing the step "pay" .* changes the run "r".*remind/s],
  "a branch on the real clock": [async (run) => {
    if (detached(() => new Date()).getUTCMonth() === 1) await run.step("discount", () => {});
    await run.sleep("wait", "40d");
  }, /reaches the step "discount" instead of the step "wait"/],
  "a random id": [(run) => run.step(crypto.randomUUID(), () => {}), /blocked.*run\.random/s],
  "a step that cannot be repeated": [
    (run) => run.step("pay", () => {}, { attempts: 1, undo() {} }),
    /stuck.*may or may not have taken effect/s,
  ],
  "a signal that is never sent": [(run) => run.signal("go"), /"flow" is waiting: @signal:go/],
  "state outside the test": [(run) => run.step(`${outside++}`, () => {}), /state inside it/],
};
for (const [name, [body, message]] of Object.entries(mistakes)) {
  Deno.test(`it reports ${name}`, () =>
    assert.rejects(check(body), { code: "simulation_failed", message }));
}

Deno.test("a test that cannot end names the run and the step", async () => {
  const [parent, absent] = ["parent", "absent"].map((it) => workflowOf({}, it));
  await assert.rejects(
    simulateWorkflow(async ({ host, client }) => {
      await host((node) => node.host(parent, (_, run) => run.child("c", absent, 0)));
      await (await client.workflow(parent, "p").start(0)).result();
    }),
    /does not end\n.*"parent".*c \(absent/,
  );
});
