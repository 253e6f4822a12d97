// Ids and keys of jobs, runs and signals: each names one piece of work, which happens once.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
import { backups } from "../../../plugin.ts";
import { flow, queueOf, test, workflowOf } from "./fixture.ts";

const jobs = queueOf({ attempts: 1 });

test("queues that are filled together share no generated id", async ({ node }) => {
  const queues = Array.from({ length: 8 }, (_, at) => node.queue(queueOf({}, `queue-${at}`)));
  await Promise.all(queues.map((queue) => queue.status()));
  const added = await Promise.all(queues.map((queue) => queue.add(1)));
  // Without its time, which keeps ids apart only by luck.
  assert.equal(new Set(added.map(({ id }) => id.split("-")[1])).size, queues.length);
});

test("an execution is repeated despite a random default and a continued run", async ({ node }) => {
  const input = z.object({ to: z.string(), nonce: z.number().default(Math.random) });
  const payout = workflowOf({ input }, "payout");
  node.host(payout, ({ to }, run) => to === "ada" ? run.continueAsNew({ to: "next" }) : to);
  const run = node.workflow(payout, "may");
  assert.equal(await run.execute({ to: "ada" }), "next");
  assert.equal(await run.execute({ to: "ada" }), "next");
  await assert.rejects(run.execute({ to: "bob" }), { code: "invalid_argument" });
});

test("a signal's key holds after 256 others and a crash, and only for its value", async (it) => {
  await it.start(async (_, run) => {
    const values: unknown[] = [];
    while (values.at(-1) !== "end") values.push(await run.signal("go"));
    return values.length;
  });
  for (let at = 0; at < 300; at++) await it.run.signal("go", at, { idempotencyKey: `${at}` });
  await it.restart();
  for (const at of [0, 43, 44, 299]) {
    const options = { idempotencyKey: `${at}` };
    await it.run.signal("go", at, options);
    await assert.rejects(it.run.signal("go", -1, options), { message: /with another value/ });
  }
  await it.run.signal("go", "end");
  assert.equal(await it.run.result(), 301);
});

for (const kind of ["job", "child"]) {
  test(`a ${kind} whose run was undone is retried only through that run`, async (it) => {
    const { node } = it;
    const child = workflowOf({}, "child");
    let isDown = true;
    const ship = (): void => {
      if (isDown) throw new Error("the carrier is down");
      it.ran.push("ship");
    };
    node.work(jobs, ship);
    node.host(child, (_, run) => run.step("ship", ship, { attempts: 1 }));
    await it.start(async (_, run) => {
      await run.step(...it.undoable("charge"));
      await (kind === "job" ? run.job("ship", jobs, 1) : run.child("ship", child, 1));
    });
    const { steps: [, { target: { id } }] } = await it.until("failed");
    isDown = false;

    const retry = kind === "job" ? node.queue(jobs).retry(id) : node.workflow(child, id).retry();
    await assert.rejects(retry, { code: "conflict", message: /belongs to .*"flow"/ });
    let skipped = 0;
    const onProgress = (_: number, count: number) => skipped = count;
    const all = kind === "job" ? node.queue(jobs) : node.workflows(child);
    assert.equal(await all.retryMany({ state: "failed", onProgress }), 0);
    assert.equal(skipped, 1);

    await it.run.retry();
    await it.run.result();
    assert.deepEqual(it.ran, ["charge", "-charge", "charge", "ship"]);
  });
}

const longId = (start: string): string => start.padEnd(256, "x");
const sender = defineSession("sender", {
  version: 1,
  shards: 1,
  state: z.null(),
  methods: { send: { input: z.enum(["job", "run"]), output: z.void() } },
});

/** Returns each way to store a job or run under a long id. */
async function longIdSenders(node): Promise<(() => Promise<unknown>)[]> {
  await node.host(sender, {
    create: () => null,
    send(kind, context) {
      if (kind === "job") context.queue(jobs).add(1, { id: longId("handler") });
      else context.workflow(flow, longId("handler")).start(1);
    },
  }).whenReady();
  return [
    () => node.queue(jobs).add(1, { id: longId("direct"), key: longId("key") }),
    () => node.transaction((tx) => tx.queue(jobs).add(1, { id: longId("transaction") })),
    () => node.session(sender, "s").send("job"),
    () => node.workflow(flow, longId("direct")).start(1),
    () => node.transaction((tx) => tx.workflow(flow, longId("transaction")).start(1)),
    () => node.session(sender, "s").send("run"),
  ];
}

test("jobs and runs with ids of 256 bytes outlast a restore and a crash", async (it) => {
  it.program = (node) => node.host(flow, (_, run) => run.job("job", jobs, 1));
  it.program(it.node);
  for (const send of await longIdSenders(it.node)) await send();
  await it.sim.run(5000);
  const file = await Array.fromAsync(it.node.get(backups).take());
  await it.node.get(backups).restore(() => file, { overwrite: true });
  await it.restart();
  it.node.work(jobs, (input) => input + 1);
  for (const id of ["direct", "transaction", "handler"].map(longId)) {
    assert.equal(await it.node.queue(jobs).result(id, { timeout: "30s" }), 2);
    assert.equal(await it.node.workflow(flow, id).result({ timeout: "30s" }), 2);
  }
});
