// Bugs in a body: errors that nobody meant to throw, and steps that nothing awaits.
import assert from "node:assert/strict";
import { z } from "zod";
import { NonRetryableError } from "../../../mod.ts";
import { logged, sleep, test, throwing, workflowOf } from "./fixture.ts";

const careful = workflowOf({ output: z.string().optional() });
const refuse = throwing(new NonRetryableError("no address"));

/** Hosts a body that pays, and then goes on with `rest`. */
function deploy(t, rest, definition = careful) {
  t.program = (node) =>
    node.host(definition, async (_, run) => {
      await run.step(...t.undoable("pay"));
      return await rest(run);
    });
}

async function start(t, rest, definition?) {
  deploy(t, rest, definition);
  t.program(t.node);
  await t.run.start(null);
}

const bugs = {
  "a TypeError": [(run) => run.order.id, /TypeError: Cannot read/],
  "a RangeError": [() => new Date(NaN).toISOString(), /RangeError/],
  "a repeated name": [(run) => run.sleep("pay", 1), /used twice/],
  "a result that does not fit its schema": [() => 5, /its result/],
};
for (const [name, [rest, reason]] of Object.entries(bugs)) {
  test(`${name} blocks the run until a fix is deployed`, async (t) => {
    await start(t, rest);
    assert.match((await t.until("blocked")).reason, reason);
    deploy(t, (run) => run.step("ship", t.effect("ship")));
    await t.restart();
    await t.until("completed");
    assert.deepEqual(t.ran, ["pay", "ship"]);
  });
}

const failingStep = (run) => run.step("ship", () => run.order.id, { attempts: 1 });
const failures = {
  "an Error": throwing(new Error("sold out")),
  "a subclass of TypeError": throwing(new class extends TypeError {}("sold out")),
  "a step's TypeError": failingStep,
  "a TypeError that passes a step's error on": (run) =>
    failingStep(run).catch((cause) => Promise.reject(new TypeError("no", { cause }))),
};
for (const [name, rest] of Object.entries(failures)) {
  test(`${name} still fails the run`, async (t) => {
    await start(t, rest);
    await t.until("failed");
    assert.deepEqual(t.ran, ["pay", "-pay"]);
  });
}

test("with blockOnBugs off, a bug fails the run", async (t) => {
  await start(t, (run) => run.order.id, workflowOf({ blockOnBugs: false }));
  await t.until("failed");
});

test("a run that a bug has blocked can be cancelled", async (t) => {
  await start(t, (run) => run.order.id);
  await t.until("blocked");
  await t.run.cancel();
  await t.until("cancelled");
  assert.deepEqual(t.ran, ["pay", "-pay"]);
});

const unawaited = {
  "before the body returns": (run) => (run.step("mail", refuse), run.sleep("pause", 1000)),
  "in a branch": (run) => (run.step("mail", refuse).then(() => {}), run.sleep("pause", 1000)),
  "after the body has returned": (run) => void run.step("mail", refuse),
  "in each attempt": (run) =>
    void run.step("mail", throwing(new Error("no address")), { attempts: 3 }),
};
for (const [name, body] of Object.entries(unawaited)) {
  test(`a step that nothing awaits and fails ${name} blocks the run`, async (t) => {
    await t.start((_, run) => body(run));
    assert.match(
      (await t.until("blocked")).reason,
      /"mail" failed, and nothing awaited.*no address/,
    );
  });

  test(`with blockOnBugs off, a step that fails ${name} is only reported`, async (t) => {
    t.node.host(workflowOf({ blockOnBugs: false }), (_, run) => body(run));
    await t.run.start(null);
    const { reason } = await t.until("completed");
    assert.equal(reason, 'the step "mail" failed, and nothing awaited it: no address');
    assert.equal(logged(t.sim, /nothing awaited it/)[0].step, "mail");
  });
}

const awaited = {
  "at once": (run) => run.step("mail", refuse).catch(() => {}),
  "in the last turn": async (run) => {
    const mail = run.step("mail", refuse);
    await run.step("slow", () => sleep(1000));
    await mail.catch(() => {});
  },
  "after a replay": async (run) => {
    const mail = run.step("mail", refuse);
    await run.sleep("pause", 1000);
    await Promise.allSettled([mail]);
  },
};
for (const [name, body] of Object.entries(awaited)) {
  test(`a failure that the body handles ${name} is not reported`, async (t) => {
    await t.start((_, run) => body(run));
    assert.equal((await t.until("completed")).reason, undefined);
    assert.deepEqual(logged(t.sim, /awaited/), []);
  });
}

const stepBugs = {
  "a use of run": (run) => run.step("inner", () => {}),
  "an unknown name": () => {
    throw new ReferenceError("ordr is not defined");
  },
};
for (const [name, bug] of Object.entries(stepBugs)) {
  test(`${name} in a step undoes nothing, and a retry follows its fix`, async (it) => {
    const bodyWith = (ship) => async (_, run) => {
      await run.step(...it.undoable("charge"));
      await run.step("ship", () => ship(run), { attempts: 2 });
    };
    await it.start(bodyWith(bug));
    assert.match((await it.until("blocked")).reason, /deploy a fix and retry the run/);
    await it.restart(bodyWith(it.effect("ship")));
    await it.run.retry();
    await it.until("completed");
    assert.deepEqual(it.ran, ["charge", "ship"]);
  });
}
