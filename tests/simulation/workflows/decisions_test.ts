// Only a decision undoes a run: an error that forbids a retry, `attempts`, or an operator.
import assert from "node:assert/strict";
import { z } from "zod";
import { CallError, defineService, NonRetryableError, RetryLaterError } from "../../../mod.ts";
import { scenario } from "../harness.ts";
import { Cluster, flow, queueOf, sleep, test, workflowOf } from "./fixture.ts";

const hour = 3_600_000;
const timeout = () => new DOMException("Signal timed out.", "TimeoutError");
const throwing = (error) => () => Promise.reject(error);
const down = throwing(new Error("connect ECONNREFUSED"));

/** Starts a run that charges, and then runs `rest`. */
const afterCharge = (t, rest, others?) =>
  t.start(async (_, run) => {
    await run.step(...t.undoable("charge"));
    return await rest(run);
  }, others);

async function jump(t, ms: number): Promise<void> {
  t.sim.clock("a").step(ms);
  await t.sim.run(70_000);
}

test("health names a step that keeps failing, until it succeeds", async (t) => {
  let mail = down;
  await afterCharge(t, (run) => run.step("mail", () => mail()));
  await t.sim.run(120_000);
  assert.match(t.cluster.reasons, /"mail" keeps failing in the run "r"/);
  const { reports } = t.node.health();
  assert.ok(Object.values(reports).every((it) => it.status === "healthy" || it.allowsDeploy));
  mail = t.effect("mail");
  await t.run.result();
  assert.deepEqual(t.ran, ["charge", "mail"]);
  assert.doesNotMatch(t.cluster.reasons, /mail/);
});

const decisions = {
  retry: ["completed", ["charge", "mail"]],
  skip: ["failed", ["charge", "-charge"]],
  cancel: ["cancelled", ["charge", "-charge"]],
};
for (const [decision, [state, effects]] of Object.entries(decisions)) {
  for (const kind of ["step", "job"]) {
    test(`a ${kind} that never succeeds waits for a ${decision}`, async (t) => {
      const jobs = queueOf();
      let mail = down;
      await afterCharge(
        t,
        (run) => kind === "step" ? run.step("mail", () => mail()) : run.job("mail", jobs, null),
        (node) => node.work(jobs, () => mail()),
      );
      await t.sim.run(30_000);
      await jump(t, 12 * hour);
      assert.match((await t.until("stuck")).reason, /"mail" has failed.*ECONNREFUSED/);
      assert.deepEqual(t.ran, ["charge"]);
      mail = t.effect("mail");
      await t.run[decision]();
      await t.until(state);
      assert.deepEqual(t.ran, effects);
    });
  }
}

test("a backoff of 0 makes no busy loop", async (t) => {
  await t.start((_, run) => run.step("mail", down, { backoff: 0 }));
  await t.sim.run(60_000);
  assert.ok((await t.run.get()).steps[0].attempts < 10);
});

test("a step that polls has 12 hours for each outage", async (t) => {
  const answers = [down, throwing(new RetryLaterError("13h")), down, () => "ready"];
  await t.start((_, run) => run.step("poll", () => answers.shift()()));
  await t.sim.run(10_000);
  await jump(t, 13 * hour);
  assert.equal(await t.run.result(), "ready");
});

const unknownShipments = {
  "an earlier attempt has timed out": (run) =>
    run.step("ship", ({ attempt }) => attempt === 1 ? Promise.reject(timeout()) : down(), {
      attempts: 3,
    }),
  "a call may have run": (run) =>
    run.step("ship", throwing(new CallError("internal", "no", { mayHaveRun: true })), {
      attempts: 1,
    }),
  "the body has gone on from its error": async (run) => {
    await run.step("ship", throwing(timeout()), { attempts: 1 }).catch(() => {});
    await run.step("log", () => {});
    throw new Error("not shipped");
  },
  "the body has cancelled it": async (run) => {
    await Promise.race([run.step("ship", throwing(timeout())), run.sleep("deadline", "3s")]);
    run.cancel("ship");
    throw new Error("not shipped");
  },
};
for (const [cause, ship] of Object.entries(unknownShipments)) {
  test(`nothing is undone before a skip if ${cause}`, async (t) => {
    await afterCharge(t, ship);
    assert.match((await t.until("stuck")).reason, /"ship" may or may not have taken effect/);
    assert.deepEqual(t.ran, ["charge"]);
    await t.run.skip();
    await t.until("failed");
    assert.deepEqual(t.ran, ["charge", "-charge"]);
  });
}

test("an error that forbids a retry settles an unknown outcome", async (t) => {
  const errors = [timeout(), new NonRetryableError("no such address")];
  await afterCharge(t, (run) => run.step("ship", () => Promise.reject(errors.shift())));
  await t.until("failed");
  assert.deepEqual(t.ran, ["charge", "-charge"]);
});

test("a step whose answer is gone is stuck at once", async (t) => {
  await afterCharge(t, (run) => run.step("ship", throwing(new CallError("answer_gone", "gone"))));
  assert.equal((await t.until("stuck")).steps[1].attempts, 1);
});

test("a cancelled run stops asking for an unknown outcome", async (t) => {
  await afterCharge(t, (run) => run.step("ship", throwing(timeout())));
  await t.sim.run(60_000);
  const { attempts } = (await t.run.get()).steps[1];
  await t.run.cancel();
  assert.ok((await t.until("stuck")).steps[1].attempts <= attempts + 5);
  assert.deepEqual(t.ran, ["charge"]);
});

test("the loser of a race pauses after five attempts, until it is awaited again", async (t) => {
  let mail = down;
  await t.start(async (_, run) => {
    const mailing = run.step("mail", () => mail());
    await Promise.race([mailing, run.sleep("patience", "1s")]);
    await run.signal("go");
    return await mailing;
  });
  await t.sim.run(300_000);
  const { state, steps } = await t.run.get();
  assert.deepEqual([state, steps[0].attempts], ["waiting", 5]);
  mail = () => "sent";
  await t.run.signal("go", null);
  assert.equal(await t.run.result(), "sent");
});

test("a retry is refused if it would keep a result that follows an undone step", async (t) => {
  const child = workflowOf({}, "child");
  const body = async (_, run) => {
    await run.step(...t.undoable("charge"));
    await run.step("record", t.effect("record"));
    throw new Error("sold out");
  };
  await t.start((_, run) => run.child("c", child, null), (node) => node.host(child, body));
  const alone = await t.node.workflow(child, "alone").start(null);
  await t.until("failed", alone);
  await t.until("failed");
  const effects = t.ran.length;
  await assert.rejects(alone.retry(), { code: "conflict", message: /"record".*"charge"/ });
  assert.equal(await t.node.workflows(child).retryMany({ state: "failed" }), 0);
  await t.run.retry();
  assert.match((await t.until("failed")).reason, /cannot be retried.*"record"/);
  assert.equal(t.ran.length, effects);
});

for (const kind of ["step", "job"]) {
  test(`an aborted ${kind} whose keyed call goes on is undone`, async (t) => {
    const jobs = queueOf();
    const bank = defineService("bank", {
      version: 1,
      methods: { charge: { input: z.void(), output: z.void() } },
    });
    const charge = (idempotencyKey, signal) =>
      t.node.client(bank).charge(undefined, { idempotencyKey, signal });
    const options = { abortable: true, undo: t.effect("refund") };
    t.node.serve(bank, { charge: () => sleep(3000).then(t.effect("charge")) });
    t.node.work(jobs, (_, job) => charge(job.id, job.signal));
    await t.start((_, run) =>
      kind === "job"
        ? run.job("charge", jobs, null, options)
        : run.step("charge", (it) => charge(it.idempotencyKey, it.signal), options)
    );
    await t.sim.run(2000);
    await t.run.cancel();
    await t.until("cancelled");
    assert.deepEqual(t.ran, ["charge", "refund"]);
  });
}

const strictJobs = queueOf({ input: z.int() });
const strictChild = workflowOf({ input: z.int() }, "child");
const bugs = {
  "a job's invalid input": (run) => run.job("next", strictJobs, "one"),
  "an input that a child's host refuses": (run) =>
    run.child("next", workflowOf({}, "child"), "one"),
  "a transaction's result that cannot be stored": (run) =>
    run.transaction("next", () => new URL("https://example.com")),
};
for (const [bug, next] of Object.entries(bugs)) {
  test(`${bug} undoes nothing until the run is cancelled`, async (t) => {
    await afterCharge(t, next, (node) => node.host(strictChild, () => {}));
    assert.match((await t.until("stuck")).reason, /"next" has failed/);
    assert.deepEqual(t.ran, ["charge"]);
    await t.run.cancel();
    await t.until("cancelled");
  });
}

test("a loser that polls after a timeout does not keep its run alive", async (t) => {
  let polls = 0;
  const poll = () => Promise.reject(polls++ === 0 ? timeout() : new RetryLaterError("5s"));
  await t.start((_, run) => Promise.race([run.step("poll", poll), run.sleep("deadline", "10s")]));
  await t.until("completed");
});

test("a job that has lost a race and times out stops no run", async (t) => {
  const jobs = queueOf();
  await t.start(async (_, run) => {
    await Promise.race([run.job("preview", jobs, null), run.sleep("patience", "1s")]);
    await run.signal("go");
  }, (node) => node.work(jobs, throwing(timeout())));
  await t.sim.run(60_000);
  await t.run.signal("go", null);
  await t.until("completed");
});

const faults = ["outage", "lost answers", "crash", "deploy", "bug in a step", "bug in the body"];

scenario("outages, crashes, deploys and bugs undo nothing", { seeds: 2 }, async (sim) => {
  const jobs = queueOf();
  const effects = new Map<string, string>();
  let fault = "";
  const perform = async (key: string, name: string): Promise<void> => {
    await sleep(sim.random.below(2000));
    if (fault === "outage") await down();
    if (fault === "bug in a step") throw new ReferenceError("carier is not defined");
    effects.set(key, name);
    if (fault === "lost answers") throw timeout();
  };
  const undo = () => sim.fail("broken: a step was undone");
  const cluster = await Cluster.start(sim, "a", (node) => {
    node.work(jobs, (_, { id }) => perform(id, "pack"), { concurrency: 10 });
    node.host(flow, async (_, run) => {
      const step = (name: string, options?) =>
        run.step(name, (it) => perform(it.idempotencyKey, name), options);
      await step("charge", { undo });
      await Promise.all([step("ship"), run.job("pack", jobs, null, { undo })]);
      if (fault === "bug in the body") throw new TypeError("order is undefined");
      await step("mail");
    });
  });
  const [host] = cluster.hosts;
  const count = 2 * faults.length;
  for (let id = 0; id < count; id++) {
    await cluster.node.workflow(flow, `${id}`).start(null, { timeout: "60s" });
    await sim.run(sim.random.below(5000));
    fault = sim.random.pick(faults);
    if (fault === "crash") host.crash();
    if (fault === "deploy") await host.stop();
    await sim.run(sim.random.below(60_000));
    fault = "";
    if (host.state !== "running") await host.start();
  }
  // Jobs have few attempts, and a blocked run is tried again only after a deploy.
  await sim.run(30_000);
  for (const state of ["stuck", "blocked"]) await cluster.node.workflows(flow).retryMany({ state });
  for (let id = 0; id < count; id++) await cluster.node.workflow(flow, `${id}`).result();
  assert.equal(effects.size, 4 * count);
});
