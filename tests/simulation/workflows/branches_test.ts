// Async functions that have lost a race, or that the body does not await.
import assert from "node:assert/strict";
import { RetryLaterError } from "../../../mod.ts";
import { sleep, test } from "./fixture.ts";

const approval = async (run) => `by ${await run.signal("go")}`;
const remind = (run) => run.step("remind", () => sleep(5000));
const patience = (run, name = "patience") => run.sleep(name, "10s");

/** What a body does after `first` has lost its race. The signal comes 2 s after that. */
const sequels = {
  "waits again after a step": (run) => remind(run).then(() => approval(run)),
  "waits again after a sleep": (run) => run.sleep("pause", "1m").then(() => approval(run)),
  "awaits the loser after a step": (run, first) => remind(run).then(() => first),
  "races the loser again": (run, first) => Promise.race([first, patience(run, "more")]),
  "races what follows from the loser": (run, first) =>
    Promise.race([first.then((it) => it), remind(run)]),
};
for (const [name, sequel] of Object.entries(sequels)) {
  test(`a signal is not lost to a helper if the body ${name}`, async (t) => {
    await t.start(async (_, run) => {
      const first = approval(run);
      await Promise.race([first, patience(run)]);
      return await sequel(run, first);
    });
    await t.sim.run(12_000);
    await t.run.signal("go", "Ada");
    assert.equal((await t.until("completed")).result, "by Ada");
  });
}

test("a wait that the body races itself takes its signal beside a loser", async (t) => {
  await t.start(async (_, run) => {
    const stop = run.signal("count");
    await Promise.race([approval(run), patience(run)]);
    const poll = run.step("poll", () => Promise.reject(new RetryLaterError("5s")));
    return await Promise.race([stop, poll]);
  });
  await t.sim.run(12_000);
  await t.run.signal("count", 7);
  assert.equal((await t.until("completed")).result, 7);
});

test("a loser that is awaited again does not starve beside a loop of reminders", async (t) => {
  await t.start(async (_, run) => {
    const first = approval(run);
    await Promise.race([first, patience(run)]);
    void (async () => {
      for (let round = 0;; round++) await patience(run, `round ${round}`);
    })();
    return await first;
  });
  await t.sim.run(12_000);
  await t.run.signal("go", "Ada");
  assert.equal((await t.until("completed")).result, "by Ada");
});

test("a helper that has lost starves no other branch's wait", async (t) => {
  await t.start(async (_, run) => {
    run.signal("count").then(() => run.step("count", t.effect("count")));
    await Promise.race([approval(run), patience(run)]);
    await remind(run);
    await Promise.all([approval(run), run.sleep("long", "1d")]);
  });
  await t.sim.run(12_000);
  await t.run.signal("go", "Ada");
  await t.run.signal("count", 1);
  await t.sim.until(() => t.ran.length === 1, 10_000);
  const { steps } = await t.run.get();
  assert.equal(steps.find((it) => it.name === "@signal:go#2").result, "Ada");
});

for (const [name, wait] of Object.entries({ sleep: patience, signal: approval })) {
  test(`a run names a branch that it leaves at a ${name}`, async (t) => {
    await t.start((_, run) => void wait(run).then(() => remind(run)));
    assert.match((await t.until("completed")).reason, /given up.*without awaiting it/);
  });
}

test("losers and waits that nothing awaits are no dropped branches", async (t) => {
  await t.start(async (_, run) => {
    run.sleep("unused", "1d");
    run.signal("count");
    await Promise.race([run.sleep("deadline", "1d"), approval(run), remind(run)]);
  });
  assert.equal((await t.until("completed")).reason, undefined);
});
