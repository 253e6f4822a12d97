// Cancelling runs and single steps, later retries, and outcomes that a step cannot know.
import assert from "node:assert/strict";
import { NonRetryableError, RetryLaterError } from "../../../mod.ts";
import { flow, queueOf, sleep, test, throwing, workflowOf } from "./fixture.ts";

const jobs = queueOf({ backoff: "1m" });
const child = workflowOf({}, "child");

/** Runs `work` as a step or as a job. Returns a function that a body calls with its options. */
function stepOrJob(it, kind, work) {
  if (kind === "step") {
    return (run, options) => run.step("work", work, { backoff: "1m", ...options });
  }
  it.node.work(jobs, (_, context) => work(context));
  return (run, options) => run.job("work", jobs, null, options);
}

const handlers = {
  "throws at the abort": ({ signal }) => sleep(20_000, signal),
  "cleans up for a while": ({ signal }) => sleep(20_000, signal).finally(() => sleep(3000)),
  "ignores the abort": () => sleep(8000),
};

for (const kind of ["step", "job"]) {
  for (const [name, handler] of Object.entries(handlers)) {
    for (const abortable of [true, false]) {
      test(`a cancelled run waits for a ${kind} that ${name}, abortable: ${abortable}`, async (it) => {
        const work = stepOrJob(it, kind, (context) => handler(context).finally(it.effect("ended")));
        const run = await it.start(async (_, run) => {
          await run.step(...it.undoable("first"));
          await work(run, { abortable, undo: it.effect("-work") });
        });
        await it.sim.run(3000);
        await run.cancel();
        const isAborted = abortable && name !== "ignores the abort";
        await assert.rejects(run.result({ timeout: isAborted ? "5s" : "25s" }), {
          code: "cancelled",
        });
        assert.deepEqual(it.ran, ["first", "ended", ...isAborted ? [] : ["-work"], "-first"]);
      });
    }
  }

  for (const cancelMs of [2000, 6000]) {
    test(`a ${kind} that fails gets no attempt after a cancellation at ${cancelMs} ms`, async (it) => {
      const fail = () => sleep(4000).then(it.effect("attempt")).then(throwing(new Error("503")));
      const work = stepOrJob(it, kind, fail);
      const run = await it.start((_, run) => work(run, { undo: it.effect("-work") }));
      await it.sim.run(cancelMs);
      await run.cancel();
      await it.sim.run(240_000);
      assert.equal((await run.get()).state, "cancelled");
      assert.deepEqual(it.ran, ["attempt"]);
    });
  }

  test(`the body cancels a ${kind} that has lost a race`, async (it) => {
    const work = stepOrJob(it, kind, ({ signal }) =>
      sleep(60_000, signal).catch((error) => {
        it.ran.push(error.code);
        throw error;
      }));
    const run = await it.start(async (_, run) => {
      const loser = work(run);
      await Promise.race([loser, run.sleep("deadline", "3s")]);
      run.cancel("work");
      return await loser.catch((error) => error.code);
    });
    assert.equal(await run.result({ timeout: "6s" }), "cancelled");
    assert.deepEqual(it.ran, ["cancelled"]);
  });

  test(`a ${kind}'s own timeout leaves its outcome unknown`, async (it) => {
    const timeout = new DOMException("Signal timed out.", "TimeoutError");
    const work = stepOrJob(it, kind, throwing(new Error("charge failed", { cause: timeout })));
    await it.start((_, run) => work(run, { undo: it.effect("-work") }));
    await it.sim.run(30_000);
    it.sim.clock("a").step(12 * 3_600_000);
    assert.match((await it.until("stuck")).reason, /may or may not have taken effect/);
    assert.deepEqual(it.ran, []);
  });
}

test("a body that cancels and returns at once still stops its job and its child", async (it) => {
  it.node.host(child, async (_, run) => {
    await run.step(...it.undoable("inner"));
    await run.sleep("long", "1d");
  });
  const run = await it.start(async (_, run) => {
    run.job("job", jobs, null);
    run.child("child", child, null, { id: "c" });
    await run.sleep("deadline", "3s");
    run.step("never", it.effect("never"));
    for (const name of ["job", "child", "never"]) run.cancel(name);
  });
  await run.result();
  await assert.rejects(it.node.workflow(child, "c").result(), { code: "cancelled" });
  assert.equal((await it.node.queue(jobs).status()).counts.cancelled, 1);
  assert.deepEqual(it.ran, ["inner", "-inner"]);
});

for (const hasUndo of [false, true]) {
  test(`a crash interrupts an aborted step, which has an undo: ${hasUndo}`, async (it) => {
    const work = () => (it.ran.push("attempt"), sleep(4000));
    const options = { abortable: true, undo: hasUndo ? it.effect("-work") : undefined };
    const run = await it.start((_, run) => run.step("work", work, options));
    await it.sim.run(1000);
    await run.cancel();
    await it.restart();
    await it.until("cancelled");
    assert.deepEqual(it.ran, hasUndo ? ["attempt", "attempt", "-work"] : ["attempt"]);
  });
}

for (const kind of ["step", "transaction"]) {
  test(`a ${kind} runs again later without using an attempt`, async (it) => {
    const poll = () => {
      if (it.ran.push("poll") < 4) throw new RetryLaterError("1m");
      return "ready";
    };
    await it.start((_, run) => run[kind]("poll", poll, { attempts: 1 }));
    await it.sim.run(90_000);
    assert.equal(it.ran.length, 2);
    await it.restart();
    assert.equal(await it.run.result(), "ready");
    assert.partialDeepStrictEqual((await it.run.get()).steps, [{ attempts: 1 }]);
  });
}

test("a cancellation is not lost between two rounds", async (it) => {
  it.node.host(flow, async (isFirst, run) => {
    if (!isFirst) return await run.signal("go");
    await run.step("optional", throwing(new NonRetryableError("no"))).catch(() => {});
    await run.signal("count");
    return run.continueAsNew(false);
  });
  const states = [];
  for (let turns = 0; turns < 6; turns++) {
    const run = await it.node.workflow(flow, `${turns}`).start(true);
    await it.sim.run(1000);
    void run.signal("count", 1);
    for (let turn = 0; turn < turns; turn++) await it.sim.run(0);
    assert.equal(await run.cancel(), true);
    await it.sim.run(5000);
    states.push((await run.get()).state);
  }
  assert.deepEqual(states, states.map(() => "cancelled"));
});

for (const kind of ["step", "job"]) {
  test(`a polling ${kind} with an undo ends after a cancellation`, async (it) => {
    const jobs = queueOf();
    const poll = () => {
      if (it.ran.push("poll") === 2) throw new DOMException("Signal timed out.", "TimeoutError");
      throw new RetryLaterError("30s");
    };
    const options = { undo: it.effect("-poll"), abortable: true };
    it.node.work(jobs, poll);
    const run = await it.start((_, run) =>
      kind === "step" ? run.step("poll", poll, options) : run.job("poll", jobs, null, options)
    );
    await it.sim.run(120_000);
    await run.cancel();
    await it.sim.run(3_600_000);
    assert.equal((await run.get()).state, "stuck");
  });
}

test("the body throws while the start of an abortable step is being stored", async (it) => {
  const run = await it.start(async (_, run) => {
    run.step("listen", ({ signal }) => sleep(3_600_000, signal), { abortable: true });
    const next = await run.receive(["go"], { timeout: 0 });
    if (next === undefined) throw new Error("not confirmed");
  });
  await assert.rejects(run.result({ timeout: "1m" }), { code: "run_failed" });
});

test("a run is retried while the job of its forced cancellation runs", async (it) => {
  const jobs = queueOf();
  it.node.work(jobs, async () => {
    await sleep(8000);
    if (it.ran.push("attempt") === 1) throw new Error("503");
    return "done";
  });
  const run = await it.start((_, run) => run.job("render", jobs, null));
  await it.sim.run(2000);
  await run.cancel();
  await it.sim.run(1000);
  await run.cancel({ force: true });
  await it.until("cancelled");
  await run.retry();
  assert.equal(await run.result({ timeout: "10m" }), "done");
});

test("a retry leaves a cancelled child alone", async (it) => {
  it.node.host(child, async (_, run) => {
    await run.sleep("prepare", "1m");
    await run.step("ship", it.effect("ship by post"));
  });
  let isDown = true;
  const run = await it.start(async (_, run) => {
    await Promise.race([run.child("post", child, null), run.sleep("deadline", "3s")]);
    run.cancel("post");
    await run.step("courier", () => {
      assert.ok(!isDown);
      it.ran.push("ship by courier");
    }, { attempts: 1 });
  });
  await it.until("failed");
  await it.sim.run(120_000);
  isDown = false;
  await run.retry();
  await it.until("completed");
  await it.sim.run(5000);
  assert.deepEqual(it.ran, ["ship by courier"]);
});

test("a run is cancelled after a deploy has added a job before its undo", async (it) => {
  const jobs = queueOf();
  const body = (hasJob) => async (_, run) => {
    if (hasJob) await run.job("track", jobs, null);
    await run.step(...it.undoable("pay"));
    await run.signal("go");
  };
  await it.start(body(false));
  await it.sim.run(1000);
  await it.restart(body(true));
  it.node.work(jobs, it.effect("track"));
  await it.sim.run(2000);
  await it.run.cancel();
  await it.sim.run(60_000);
  const { state, reason } = await it.run.get();
  assert.equal(state, "cancelled", reason);
  assert.deepEqual(it.ran, ["pay", "track", "-pay"]);
});
