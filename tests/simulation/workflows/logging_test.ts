// The log lines of bodies and steps, through replays, and the timeline of a wait.
import assert from "node:assert/strict";
import { requestIdKey } from "../../../core/kit/request_id.ts";
import { BackgroundCall, runIn } from "../../../core/kit/call_context.ts";
import { NonRetryableError } from "../../../mod.ts";
import { flow, logged, queueOf, sleep, test, throwing, workflowOf } from "./fixture.ts";

const said = ({ sim }) =>
  sim.logs.filter((it) => it.fields.run !== undefined).map((it) => it.message);

test("a body logs each line once, however often it is replayed", async (it) => {
  let replays = 0;
  await it.start(async (_, run) => {
    replays++;
    run.log.info("start");
    await run.step("pay", ({ log }) => log.info("paying", { cents: 5 }));
    run.log.info("paid");
    await Promise.all([
      run.sleep("short", "1m").then(() => run.log.info("short")),
      run.signal("go").then(() => run.log.info("go")),
    ]);
    await run.transaction("book", () => run.log.info("booking"));
    await run.sleep("last", "1m");
    run.log.info("end");
  });
  await it.until("waiting");
  await it.restart();
  await it.sim.run(60_000);
  await it.restart();
  await it.run.signal("go", null);
  await it.sim.run(5000);
  await it.restart();
  await it.until("completed");
  assert(replays >= 4, `${replays} replays`);
  assert.deepEqual(said(it), ["start", "paying", "paid", "short", "go", "booking", "end"]);
  const { plugin: _, ...fields } = logged(it.sim, /^paying$/)[0];
  assert.deepEqual(fields, { workflow: "flow", run: "r", step: "pay", attempt: 1, cents: 5 });
});

test("a rollback's replay repeats no line, and its undo logs each attempt", async (it) => {
  await it.start(async (_, run) => {
    const undo = (_, { log, attempt }) => {
      log.warn("undoing");
      if (attempt === 1) throw new Error("not yet");
    };
    await run.step("pay", () => {}, { undo, backoff: "1m" });
    run.log.error("giving up");
    throw new NonRetryableError("no stock");
  });
  await it.sim.run(1000);
  await it.restart();
  await it.until("failed");
  assert.deepEqual(said(it), ["giving up", "undoing", "undoing"]);
  assert.equal(logged(it.sim, /^undoing$/)[0].undo, true);
});

test("a step that a deploy has added repeats no line, nor does its trial replay", async (it) => {
  const body = (hasStep) => async (_, run) => {
    run.log.info("start");
    await run.step("pay", () => {});
    if (hasStep) await run.step("track", () => {});
    run.log.info("paid");
    await run.sleep("pack", "1m");
    run.log.info("packed");
  };
  await it.start(body(false));
  await it.sim.run(1000);
  await it.restart(body(true));
  await it.until("completed");
  assert.deepEqual(said(it), ["start", "paid", "packed"]);
});

test("a run that continues as new logs from its start again", async (it) => {
  await it.start(async (round, run) => {
    run.log.info(`round ${round}`);
    await run.step("work", () => sleep(10));
    if (round === null) await run.continueAsNew(2);
  });
  await it.until("completed");
  assert.deepEqual(said(it), ["round null", "round 2"]);
});

test("a run keeps its request id through a crash, and passes it to jobs and children", async (it) => {
  const jobs = queueOf();
  const child = workflowOf({}, "child");
  it.program = (node) => {
    node.work(jobs, (_, { log }) => log.info("in job"));
    node.host(child, (_, run) => run.log.info("in child"));
    node.host(flow, async (_, run) => {
      await run.sleep("first", "1m");
      await run.job("job", jobs, null);
      await run.child("child", child, null);
      await run.step("bug", throwing(new Error("planted")), { attempts: 1 });
    });
  };
  it.program(it.node);
  for (const id of ["q1", "q2"]) {
    const request = new BackgroundCall({ metadata: { [requestIdKey]: id } });
    await runIn(request, () => it.node.workflow(flow, id).start(null));
  }
  await it.restart();
  await it.until("failed", it.node.workflow(flow, "q2"));
  for (const message of [/^in job$/, /^in child$/, /^An attempt of a step/, /^A run failed$/]) {
    const ids = logged(it.sim, message).map((it) => it.requestId);
    assert.deepEqual(ids.sort(), ["q1", "q2"], `${message}`);
  }
});

test("only a wait that got no signal has timed out", async (it) => {
  await it.start(async (_, run) => {
    await run.signal("go", { timeout: "1h" });
    await run.signal("go", { timeout: "1s" });
    await run.receive(["go", "count"], { timeout: "1s" });
    await run.sleep("rest", "1s");
  });
  await it.run.signal("go", undefined);
  const { steps } = await it.until("completed");
  assert.deepEqual(steps.map((it) => it.timedOut), [undefined, true, true, undefined]);
});
