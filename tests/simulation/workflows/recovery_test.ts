// Retries, skips and cancellations together with parallel steps, children and changed code.
import assert from "node:assert/strict";
import { NonRetryableError } from "../../../mod.ts";
import { queueOf, sleep, test, throwing, workflowOf } from "./fixture.ts";

const child = workflowOf({}, "child");
const refuse = throwing(new NonRetryableError("refused"));
const soon = { timeout: "2m" };
const dayMs = 86_400_000;

async function reaches(t, expected) {
  await t.sim.run(60_000);
  const { state, reason, error } = await t.run.get();
  assert.ok(
    state === expected,
    `${state}, not ${expected}: ${reason ?? error?.message}; ran ${t.ran}`,
  );
}
const failsOn = (...calls) => {
  let count = 0;
  return () => calls.includes(++count) ? refuse() : count;
};

for (
  const [what, branchOf] of Object.entries({
    "its own error": (run) => run.step("a", () => 0).then(throwing(new Error("sold out"))),
    "Promise.any": (run) => Promise.any([run.step("a", refuse)]),
  })
) {
  test(`a branch that fails with ${what} before it is awaited does not end the process`, async (t) => {
    await t.start(async (_, run) => {
      const branch = branchOf(run);
      await run.sleep("pause", "1s");
      await branch.catch(() => {});
    });
    await reaches(t, "completed");
  });
}

for (const [kind, target] of [["child", child], ["job", queueOf()]]) {
  test(`a retried ${kind} gets the new result of an undone step`, async (t) => {
    const [charge, ship] = [failsOn(), failsOn(1)];
    await t.start(
      async (_, run) => {
        const id = await run.step("charge", charge, { undo() {} });
        return [id, await run[kind]("ship", target, id)];
      },
      (node) =>
        kind === "job"
          ? node.work(target, (id) => (ship(), id))
          : node.host(child, (id, run) => run.step("s", () => (ship(), id))),
    );
    await t.until("failed");
    await t.run.retry();
    assert.deepEqual(await t.run.result(soon), [2, 2]);
  });
}

test("a step that was reversed by hand and skipped gets a new key in a retry", async (t) => {
  await t.start((_, run) =>
    run.step("charge", (it) => t.ran.push(it.idempotencyKey) > 1 || sleep(5000), {
      attempts: 1,
      timeout: 100,
      undo() {},
    })
  );
  await t.until("stuck");
  await t.run.skip();
  await t.until("failed");
  await t.run.retry();
  await t.run.result(soon);
  assert.notEqual(t.ran[0], t.ran[1]);
});

test("a retry does not trust a step whose undo was interrupted by force", async (t) => {
  const ship = failsOn(1);
  await t.start(async (_, run) => {
    await run.step("charge", t.effect("charge"), {
      undo: () => (t.ran.push("refund"), sleep(5000)),
    });
    await run.step("ship", ship);
  });
  await t.sim.until(() => t.ran.includes("refund"));
  await t.run.cancel({ force: true });
  await t.until("cancelled");
  await t.run.retry();
  await t.sim.run(60_000);
  assert.deepEqual([(await t.run.get()).state, t.ran], ["cancelled", [
    "charge",
    "refund",
    "refund",
  ]]);
});

test("a retry gives new keys to the undone steps of a child that has expired", async (t) => {
  const [brief, ship] = [workflowOf({ keep: "1m" }, "child"), failsOn(1)];
  await t.start((_, run) => run.child("c", brief, 0), (node) =>
    node.host(brief, async (_, run) => {
      await run.step("charge", (it) => t.ran.push(it.idempotencyKey), { undo() {} });
      await run.step("ship", ship);
    }));
  await t.until("failed");
  await t.sim.run(130_000);
  await t.run.retry();
  await t.run.result(soon);
  assert.notEqual(t.ran[0], t.ran[1]);
});

const unknown = (run) => run.step("ship", () => sleep(5000), { attempts: 1, timeout: 100 });
for (
  const [where, ship] of Object.entries({
    "in a child": (run) => run.child("c", child, 0),
    "in Promise.any": (run) => Promise.any([unknown(run)]),
    "beside a failed step": (run) => Promise.all([unknown(run), run.step("mail", refuse)]),
  })
) {
  test(`a step of unknown outcome ${where} stops the rollback`, async (t) => {
    await t.start(async (_, run) => {
      await run.step(...t.undoable("charge"));
      await ship(run);
    }, (node) => node.host(child, (_, run) => unknown(run)));
    await t.sim.run(60_000);
    assert.deepEqual(t.ran, ["charge"]);
  });
}

for (
  const [what, body] of Object.entries({
    "a step whose catch ran a step and threw again": (run, work) =>
      run.step("a", work).catch((error) => run.step("report", () => {}).then(throwing(error))),
    "a branch that reported its failure": (run, work) =>
      Promise.all([
        run.step("a", work).catch((error) => run.step("report", () => {}).then(throwing(error))),
        run.step("slow", () => sleep(1000)),
      ]),
    async "a step with a later run.now and a finally"(run, work) {
      run.now();
      try {
        await run.step("a", work);
        run.now();
      } finally {
        await run.step("report", () => {});
      }
    },
    async "a failure in allSettled beside a longer branch"(run, work) {
      const all = await Promise.allSettled([
        run.step("a", work),
        run.sleep("pause", "1s").then(() => run.step("b", () => {})),
      ]);
      const errors = all.flatMap((it) => it.reason ?? []);
      if (errors.length > 0) throw new AggregateError(errors);
    },
    "a failure whose time was recorded": (run, work) =>
      run.step("a", work).catch(() => Promise.reject(new Error(`failed at ${run.now()}`))),
  })
) {
  test(`a retry resumes ${what}`, async (t) => {
    const work = failsOn(1);
    await t.start((_, run) => body(run, work));
    await t.until("failed");
    await t.run.retry();
    await reaches(t, "completed");
  });
}

test("a second retry resumes parallel branches whose undone step failed in the first", async (t) => {
  const [a, last] = [failsOn(2), failsOn(1)];
  await t.start(async (_, run) => {
    await Promise.all([
      run.step("a", a, { undo() {} }).then(() => run.step("b", () => {}, { undo() {} })),
      run.step("slow", () => sleep(1000)),
    ]);
    await run.step("last", last);
  });
  for (const _ of [1, 2]) {
    await t.until("failed");
    await t.run.retry();
  }
  await reaches(t, "completed");
});

test("a retry resumes an undone child that was cancelled while it ran again", async (t) => {
  const last = failsOn(1);
  await t.start(async (_, run) => {
    await run.child("c", child, 0, { undo() {} });
    await run.step("last", last);
  }, (node) => node.host(child, (_, run) => run.sleep("pause", "5s")));
  await t.until("failed");
  await t.run.retry();
  await t.sim.run(1000);
  await t.run.cancel();
  await t.until("cancelled");
  await t.run.retry();
  await reaches(t, "completed");
});

const after = (t, added = (_run) => {}) => async (_, run) => {
  await added(run);
  await run.step(...t.undoable("a"));
  await run.signal("go");
  await run.sleep("pause", "20s");
};

for (
  const [what, added] of Object.entries({
    signal: (run) => run.signal("count"),
    sleep: (run) => run.sleep("added", "30d"),
  })
) {
  test(`a cancelled run is blocked by an added ${what} before an undo`, async (t) => {
    await t.start(after(t));
    await t.until("waiting");
    await t.restart(after(t, added));
    await t.run.cancel();
    assert.match((await t.until("blocked")).reason, /"a" must be undone/);
    await t.restart(after(t));
    await reaches(t, "cancelled");
  });
}

test("an added step that has failed can run again", async (t) => {
  await t.start(after(t));
  await t.until("waiting");
  await t.restart(after(t, (run) => run.step("added", refuse)));
  await t.run.signal("go", 1);
  await t.sim.run(1000);
  await t.restart(after(t, (run) => run.step("added", () => {})));
  await t.run.retry();
  await reaches(t, "completed");
});

test("a deploy that added a step can be rolled back", async (t) => {
  await t.start(after(t));
  await t.until("waiting");
  await t.restart(after(t, (run) => run.step("added", () => {})));
  await t.run.signal("go", 1);
  await t.sim.run(1000);
  await t.restart(after(t));
  await reaches(t, "completed");
});

for (const change of ["added a step before it", "removed it"]) {
  test(`a cancellation reaches a child after a deploy has ${change}`, async (t) => {
    const hostChild = (node) => node.host(child, (_, run) => run.signal("go"));
    const body = (_, run) => run.child("c", child, 0, { id: "own" });
    await t.start(body, hostChild);
    await t.sim.run(1000);
    await t.restart((_, run) =>
      change === "removed it"
        ? run.signal("go")
        : run.step("added", () => {}).then(() => run.child("c", child, 0, { id: "own" }))
    );
    hostChild(t.node);
    await t.run.cancel();
    await reaches(t, "cancelled");
    assert.equal((await t.node.workflow(child, "own").get()).state, "cancelled");
  });
}

test("a cancelled run does not start a child that was not hosted", async (t) => {
  await t.start((_, run) => run.child("c", child, 0));
  await t.sim.run(30_000);
  await t.run.cancel();
  await t.sim.run(60_000);
  t.node.host(child, (_, run) => run.step(...t.undoable("charge")));
  await reaches(t, "cancelled");
  assert.deepEqual(t.ran, []);
});

test("a signal that was stored before the clock went back is received", async (t) => {
  await t.start(async (_, run) => {
    await run.step("slow", () => sleep(5000));
    return run.signal("go", { timeout: "10s" });
  });
  await t.run.signal("go", 7);
  t.sim.clock("a").step(-60_000);
  assert.equal(await t.run.result(soon), 7);
});

test("an outage does not lengthen a signal's timeout in a retry", async (t) => {
  await t.start(async (_, run) => await run.signal("go", { timeout: "10s" }) ?? refuse());
  await t.until("waiting");
  t.sim.clock("a").step(dayMs);
  await t.until("failed");
  await t.run.retry();
  await reaches(t, "failed");
});

test("a parent sees the fields of its child's error", async (t) => {
  await t.start(
    (_, run) => run.child("c", child, 0).catch((it) => it.cause?.status),
    (node) => node.host(child, throwing(Object.assign(new Error("declined"), { status: 402 }))),
  );
  assert.equal(await t.run.result(soon), 402);
});
