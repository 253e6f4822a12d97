// One wait for several signals, replies, and signals that start their run.
import assert from "node:assert/strict";
import { z } from "zod";
import { logged } from "../queues/fixture.ts";
import { flow, sleep, test, workflowOf } from "./fixture.ts";

test("signals of several names reach the body once and in order, through a crash", async (it) => {
  const run = await it.start(async (_, run) => {
    const seen = [];
    for (;;) {
      const { name, value } = await run.receive(["count", "go"]);
      await run.step(`handle ${seen.length}`, () => sleep(200));
      seen.push(`${name} ${value}`);
      if (value === "end") return seen;
    }
  });
  const sent = [["count", 1], ["go", "a"], ["count", 2], ["count", 3], ["go", "end"]];
  for (const [name, value] of sent) await run.signal(name, value);
  await it.restart();
  assert.deepEqual(await it.run.result(), sent.map((signal) => signal.join(" ")));
});

test("a wait takes nothing after its timeout, and leaves other names", async (it) => {
  const run = await it.start(async (_, run) => {
    const first = await run.receive(["go"], { timeout: "1s" });
    await run.sleep("later", "10s");
    return [first, (await run.receive(["go", "count"])).name, (await run.receive(["go"])).value];
  });
  await run.signal("count", 1);
  await it.sim.run(2000);
  await run.signal("go", "late");
  assert.deepEqual(await run.result(), [undefined, "count", "late"]);
});

for (const wait of [(run) => run.signal("go"), (run) => run.receive(["go"])]) {
  test(`a newer wait replaces the loser of a race: ${wait}`, async (it) => {
    await it.start(async (_, run) => {
      for (let round = 0;; round++) {
        if (await Promise.race([wait(run), run.sleep(`wait ${round}`, "10s")])) return round;
      }
    });
    await it.sim.run(21_000);
    await it.restart();
    await it.run.signal("go", true);
    assert.equal(await it.run.result(), 2);
  });
}

test("open waits for two names log the better way once", async (it) => {
  await it.start((_, run) => Promise.race([run.signal("go"), run.signal("count")]));
  await it.node.workflow(flow, "second").start(null);
  await it.sim.run(1000);
  assert.equal(logged(it.sim, /two signals at once/).length, 1);
});

test("a wait that no longer lists the signal that it has received blocks", async (it) => {
  const body = (names) => async (_, run) => [await run.receive(names), await run.sleep("z", "9s")];
  await (await it.start(body(["count", "go"]))).signal("go", 1);
  await it.sim.run(1000);
  await it.restart(body(["count"]));
  assert.match((await it.until("blocked")).reason, /has received the signal "go"/);
});

async function counter(_, run) {
  for (let total = 0, round = 0;; round++) {
    const next = await run.receive(["count", "go"]);
    if (next.name === "go") return total;
    if (next.value < 0) next.refuse("it must not be negative");
    else if (next.value > 0) {
      await run.step(`store ${round}`, () => sleep(3000));
      total += next.value;
      next.reply(total);
    }
  }
}

test("a request gets its own reply or refusal", async (it) => {
  const run = await it.start(counter);
  const totals = await Promise.all([1, 2, 3].map((value) => run.request("count", value)));
  assert.deepEqual(totals, [1, 3, 6]);
  await assert.rejects(run.request("count", -1), {
    code: "signal_refused",
    details: { reason: "it must not be negative" },
  });
  await run.signal("count", 4);
  await assert.rejects(run.request("go", 1), /has no reply for the signal "go"/);
  await assert.rejects(run.request("count", "x"), { code: "invalid_argument" });
  const unanswered = assert.rejects(run.request("count", 0), /ended without a reply/);
  await run.signal("go", null);
  await unanswered;
  assert.equal(await run.result(), 10);
});

test("a request outlasts a crash, and can be repeated after its timeout", async (it) => {
  await it.start(counter);
  const run = (await it.cluster.add("u")).value.workflow(flow, "r");
  const options = { idempotencyKey: "first" };
  await assert.rejects(run.request("count", 1, { ...options, timeout: "1s" }), {
    code: "deadline_exceeded",
    mayHaveRun: true,
  });
  const second = run.request("count", 2);
  await it.sim.run(500);
  await it.restart();
  assert.equal(await second, 3);
  await run.signal("go", null);
  assert.equal(await run.result(), 3);
  assert.equal(await run.request("count", 1, options), 1);
  for (const name of ["a", "u"]) it.sim.clock(name).step(25 * 3_600_000);
  await it.sim.run(180_000);
  await assert.rejects(run.request("count", 1, options), /kept for a day|no reply/);
});

test("a request that its body has left behind in continueAsNew fails", async (it) => {
  const run = await it.start(async (_, run) => {
    await run.receive(["count"]);
    return run.continueAsNew(null);
  });
  await assert.rejects(run.request("count", 1, { timeout: "2s" }), /without a reply/);
});

test("signals start their run once, and a refused one starts nothing", async (it) => {
  it.node.host(flow, async (input, run) => [input, await counter(input, run)]);
  const { run } = it;
  await assert.rejects(run.signal("count", "x", { start: { input: 0 } }), /the signal "count"/);
  await assert.rejects(run.signal("count", 1, { start: 0 }), /"start" must be \{ input \}/);
  assert.equal(await run.get(), undefined);
  assert.equal(await run.request("count", 1, { start: { input: "first" } }), 1);
  await run.signal("count", 2, { start: { input: "second" } });
  await run.signal("go", null, { start: { input: "third" } });
  assert.deepEqual(await run.result(), ["first", 3]);
  await assert.rejects(run.signal("go", null, { start: { input: 4 } }), { code: "conflict" });
});

Deno.test("a reply needs a signal of its name", () => {
  assert.throws(() => workflowOf({ replies: { other: z.int() } }), /replies.other needs a signal/);
});

test("a deploy adds an earlier run.receive for another signal", async (it) => {
  const body = (isNew) => async (_, run) => {
    if (isNew) await run.receive(["count"], { timeout: "1s" });
    await run.receive(["go"]);
    await run.sleep("pack", "1m");
  };
  await (await it.start(body(false))).signal("go", true);
  await it.sim.run(1000);
  await it.restart(body(true));
  await it.sim.run(120_000);
  const { state, reason } = await it.run.get();
  assert.equal(state, "completed", reason);
});

for (const hasTimedOut of [false, true]) {
  test(`a step is added before one of two parallel waits, timed out: ${hasTimedOut}`, async (it) => {
    const body = (hasStep) => (_, run) => {
      const first = async () => {
        if (hasStep) await run.step("track", () => {});
        return (await run.receive(["go"], { timeout: "10s" }))?.value;
      };
      const second = async () => (await run.receive(["count"], { timeout: "1d" }))?.value;
      return Promise.all([first(), second()]);
    };
    const run = await it.start(body(false));
    if (!hasTimedOut) await run.signal("go", "yes");
    await it.sim.run(20_000);
    await it.restart(body(true));
    await it.run.signal("count", 7);
    await it.sim.run(60_000);
    const { state, reason } = await it.run.get();
    assert.equal(state, "completed", reason ?? state);
    assert.deepEqual(await it.run.result(), [hasTimedOut ? undefined : "yes", 7]);
  });
}

test("run.receive takes the place of a run.signal that has ended", async (it) => {
  const body = (wait) => async (_, run) => {
    await wait(run);
    await run.sleep("pack", "1m");
    await run.step("ship", it.effect("ship"));
  };
  const run = await it.start(body((run) => Promise.race([run.signal("go"), run.signal("count")])));
  await run.signal("go", true);
  await it.sim.run(1000);
  await it.restart(body((run) => run.receive(["go", "count"])));
  await it.sim.run(600_000);
  assert.match((await it.run.get()).reason, /a new wait would miss it/);
});

test("a run that was confirmed does not take the path of a timeout", async (it) => {
  const body = (wait) => async (_, run) => {
    if (await wait(run) === undefined) return await run.step("discard", it.effect("discard"));
    await run.sleep("pack", "1m");
    await run.step("ship", it.effect("ship"));
  };
  const run = await it.start(body((run) => run.signal("go", { timeout: "1m" })));
  await run.signal("go", true);
  await it.sim.run(1000);
  await it.restart(body((run) => run.receive(["go", "count"], { timeout: "1m" })));
  await it.sim.run(300_000);
  assert.ok(!it.ran.includes("discard"), `${it.ran}: ${(await it.run.get()).state}`);
});

test("a body waits for two approvals at once", async (it) => {
  const run = await it.start(async (_, run) => {
    await run.step(...it.undoable("pay"));
    return await Promise.all([run.signal("go"), run.signal("go")]);
  });
  await it.sim.run(1000);
  await run.signal("go", "ada");
  await run.signal("go", "bob");
  assert.deepEqual(await run.result(), ["ada", "bob"]);
});

test("a body that awaits a replaced wait is blocked", async (it) => {
  const run = await it.start(async (_, run) => {
    const first = (async () => await run.signal("go"))();
    await run.step("between", () => {});
    return [await run.signal("go"), await first];
  });
  await it.sim.run(1000);
  await run.signal("go", "ada");
  assert.match((await it.until("blocked")).reason, /signal "go" that a newer one has replaced/);
});
