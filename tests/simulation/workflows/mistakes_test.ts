// Ordinary mistakes in a body give no wrong result: the clock, randomness, races and lost promises.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { detached, NonRetryableError } from "../../../mod.ts";
import { installProbe } from "../../../plugins/data/workflows/run/probe.ts";
import { flow, sleep, test, throwing } from "./fixture.ts";

const clocks = {
  "Date.now": () => Date.now(),
  "new Date": () => new Date().getTime(),
  "Date()": () => Date.parse(Date()),
  "Temporal": () => Temporal.Now.instant().epochMilliseconds,
};
for (const [name, read] of Object.entries(clocks)) {
  test(`${name} gives the same times in each replay`, async (t) => {
    const seen = [new Set(), new Set(), new Set()];
    await t.start(async (isContinued, run) => {
      if (!isContinued) return run.sleep("first", "1m").then(() => run.continueAsNew(true));
      for (const [round, times] of seen.entries()) {
        times.add(read());
        await run.sleep(`pause ${round}`, "1m");
      }
    });
    const { startedAt } = await t.until("completed");
    const minutes = (times) => [...times].map((it) => Math.round((it - startedAt) / 60_000));
    assert.deepEqual(seen.map(minutes), [[1], [2], [3]]);
  });
}

test("steps, detached work and timers have the real clock and randomness", async (t) => {
  const read = () => (Math.random(), crypto.randomUUID(), Date.now());
  const run = await t.start(async (_, run) => {
    const start = Date.now();
    let late;
    setTimeout(() => t.ran.push(read() - start >= 1000), 1000);
    detached(async () => late = read(await null));
    await run.sleep("pause", "1m");
    return [late - start >= 60_000, await run.step("read", read) - start >= 60_000];
  });
  assert.deepEqual(await run.result(), [true, true]);
  assert.equal(t.ran[0], true);
});

test("dates keep their class, in a body and outside", async (t) => {
  const original = Date;
  const isDate = (it) => it instanceof Date && it.constructor === Date;
  const run = await t.start(async (_, run) => {
    class Day extends Date {}
    const stored = await run.step("date", () => new Date());
    return [isDate(stored), isDate(new Date(5)), new Day() instanceof Day, Date.UTC(1970)];
  });
  assert.deepEqual(await run.result(), [true, true, true, 0]);
  assert.ok(Date === original && isDate(new Date()));
});

test("a step that a deploy adds does not change the time after it", async (t) => {
  const times = new Set();
  const body = (hasStep) => async (_, run) => {
    if (hasStep) await run.step("track", () => {});
    times.add(Date.now());
    await run.sleep("pause", "1m");
  };
  await t.start(body(false));
  await t.sim.run(1000);
  await t.restart(body(true));
  await t.until("completed");
  assert.equal(times.size, 1);
});

test("a loop that waits for the clock blocks its run, and not the node", async (t) => {
  await t.start(() => {
    const end = Date.now() + 10;
    while (Date.now() < end) continue;
  });
  assert.match((await t.until("blocked")).reason, /wait with run.sleep/);
});

const sources = {
  "Math.random": () => Math.random(),
  "crypto.randomUUID": () => crypto.randomUUID(),
  "crypto.getRandomValues": () => crypto.getRandomValues(new Uint8Array(4)),
  "randomUUID of node:crypto": () => randomUUID(),
};
for (const [name, draw] of Object.entries(sources)) {
  test(`${name} blocks the run before its value is used`, async (t) => {
    const run = await t.start(async (_, run) => {
      await run.step(...t.undoable("pay"));
      await run.step("reserve", t.effect("reserve", draw()));
    });
    assert.match((await t.until("blocked")).reason, /use run\.random\(\) or a step/);
    await run.cancel();
    await t.until("cancelled");
    assert.deepEqual(t.ran, ["pay", "-pay"]);
  });
}

const patience = (run) => run.sleep("patience", "20s");
const races = {
  "a sleep": (run) => Promise.race([run.signal("go"), patience(run)]),
  "an async function": (run) =>
    Promise.race([run.receive(["go"]), (async () => await patience(run))()]),
  "a sleep, after then": (run) =>
    Promise.race([run.signal("go").then(() => "go"), patience(run).then(() => "late")]),
  "a sleep, in Promise.any": (run) => Promise.any([run.signal("go"), patience(run)]),
  "a sleep, in Promise.all": (run) =>
    Promise.race([Promise.all([run.signal("go"), run.signal("count")]), patience(run)]),
  "a sleep, beside a catch": (run) => {
    const wait = run.signal("go");
    wait.catch(() => {});
    return Promise.race([wait, patience(run)]);
  },
  "a sleep, as the result of a callback": (run) =>
    Promise.race([run.sleep("first", "1s").then(() => run.signal("go")), patience(run)]),
  "a failure": (run) =>
    Promise.all([run.signal("go"), patience(run).then(throwing(new Error()))]).catch(() => {}),
};
for (const [name, race] of Object.entries(races)) {
  test(`a wait that has lost against ${name} takes no signal`, async (t) => {
    const run = await t.start(async (_, run) => {
      await race(run);
      await run.sleep("grace", "20s");
      return await run.signal("go", { timeout: "20s" });
    });
    await t.sim.run(30_000);
    await run.signal("go", "yes");
    await t.restart();
    assert.equal(await t.run.result({ timeout: "1m" }), "yes");
  });
}

test("a kept wait gets its signal when it is awaited again, also after a newer one", async (t) => {
  const run = await t.start(async (_, run) => {
    const kept = run.signal("go", { timeout: "45s" });
    await Promise.race([kept, patience(run)]);
    const newer = await run.signal("go");
    await run.sleep("grace", "1m");
    return [newer, await kept];
  });
  await t.sim.run(30_000);
  await run.signal("go", 1);
  await run.signal("go", 2);
  assert.deepEqual(await run.result({ timeout: "2m" }), [1, 2]);
});

test("a kept wait can win a later race, and a callback gets its signal", async (t) => {
  const run = await t.start(async (_, run) => {
    let count;
    run.signal("count").then((it) => count = it);
    const stop = run.signal("go");
    for (let round = 0;; round++) {
      if (await Promise.race([stop, run.sleep(`round ${round}`, "10s")])) return [round, count];
    }
  });
  await run.signal("count", 4);
  await t.sim.run(25_000);
  await run.signal("go", true);
  assert.deepEqual(await run.result(), [2, 4]);
});

test("a newer wait replaces one in an async function that has lost", async (t) => {
  const run = await t.start(async (_, run) => {
    await Promise.race([(async () => await run.signal("go"))(), patience(run)]);
    return await run.signal("go");
  });
  await t.sim.run(30_000);
  await run.signal("go", "yes");
  assert.equal(await run.result(), "yes");
});

test("two waits for one name get two signals, also with callbacks", async (t) => {
  const run = await t.start((_, run) =>
    Promise.all([1, 2].map(() => run.signal("count").then((it) => -it)))
  );
  await run.signal("count", 1);
  await run.signal("count", 2);
  assert.deepEqual((await t.until("completed")).result, [-1, -2]);
});

test("a wait keeps its timeout if another takes the signal that was there", async (t) => {
  const run = await t.start(async (_, run) => {
    await patience(run);
    return await Promise.all([1, 2].map(() => run.signal("go", { timeout: "1m" })));
  });
  await run.signal("go", "yes");
  assert.deepEqual((await t.until("completed")).result, ["yes", undefined]);
});

const delays = {
  "a sleep until a time": [2, (run, at) => run.sleep("pause", at - Date.now())],
  "a timeout at a time": [2, (run, at) => run.signal("go", { timeout: at - Date.now() })],
  "a sleep from run.now": [2, (run, at) => (Date.now(), run.sleep("pause", at - run.now()))],
  "a sleep without the clock": [3, (run) => run.sleep("pause", 120_000)],
  "a sleep with a unit": [3, (run) => (Date.now(), run.sleep("pause", "2m"))],
};
for (const [name, [minutes, wait]] of Object.entries(delays)) {
  test(`${name} ends on time after the run was blocked`, async (t) => {
    const start = Date.now();
    await t.start((_, run) => run.order.id);
    await t.sim.run(60_000);
    await t.restart(async (_, run) => {
      await wait(run, start + 120_000);
      return Math.round((Date.now() - start) / 60_000);
    });
    assert.equal((await t.until("completed")).result, minutes);
  });
}

/** Returns a step's function whose first attempt fails. */
const flaky = (t, name) => ({ attempt }) => {
  if (attempt === 1) throw new Error("503");
  t.ran.push(name);
};

const ends = { returns: () => {}, "continues as new": (run) => run.continueAsNew(true) };
for (const [name, end] of Object.entries(ends)) {
  test(`the branches of a forEach finish after the body ${name}`, async (t) => {
    await t.start((isContinued, run) => {
      if (isContinued) return;
      ["ada", "bob"].forEach(async (seller) => {
        await run.step(`pay ${seller}`, flaky(t, `pay ${seller}`), { backoff: "1m" });
        await run.step(`tell ${seller}`, flaky(t, `tell ${seller}`));
      });
      return end(run);
    });
    await t.sim.run(1000);
    await t.restart();
    assert.equal((await t.until("completed")).reason, undefined);
    assert.deepEqual(t.ran.sort(), ["pay ada", "pay bob", "tell ada", "tell bob"]);
  });
}

test("a body that has continued as new leaves its signals to the next", async (t) => {
  const run = await t.start((isContinued, run) => {
    if (isContinued) return run.signal("go", { timeout: "1s" });
    run.signal("go").then(() => {});
    run.step("report", flaky(t, "report"), { backoff: "1m" });
    return run.continueAsNew(true);
  });
  await t.sim.run(1000);
  await run.signal("go", "yes");
  assert.equal((await t.until("completed")).result, "yes");
});

const charge = (t, run) => run.step("charge", flaky(t, "charge"), { backoff: "2m" });
const slowStep = (run) => run.step("reserve", () => sleep(21_000));
const losers = {
  "a step": charge,
  "a callback of a wait": (t, run) =>
    run.signal("go", { timeout: "1s" }).then(() => charge(t, run)),
  "a late callback": (t, run) => slowStep(run).then(() => charge(t, run)).finally(() => {}),
  "a late async callback": (t, run) => slowStep(run).then(async () => await charge(t, run)),
  "a callback of a sleep": (t, run) => run.sleep("later", "1m").then(() => charge(t, run)),
  "Promise.all with a wait": (t, run) => Promise.all([charge(t, run), run.signal("go")]),
  "a long chain": (t, run) =>
    Array.from({ length: 20_000 }).reduce((chain) => chain.then(() => {}), charge(t, run)),
  "an async function": async (t, run) => {
    await slowStep(run);
    await run.step("confirm", () => sleep(60_000));
    await run.step("charge", t.effect("charge"));
  },
};
for (const [name, loser] of Object.entries(losers)) {
  test(`${name} that has lost a race ends with the body, unlike a later step`, async (t) => {
    await t.start(async (_, run) => {
      await Promise.race([loser(t, run), patience(run)]);
      await run.sleep("grace", "5s");
      run.step("mail", flaky(t, "mail"), { backoff: "10m" });
    });
    await t.until("completed");
    assert.deepEqual(t.ran, ["mail"]);
  });
}

/** Returns a body that leaves a branch behind, and wins a race against `loser`. */
const payingBeside = (t, loser) => (_, run) => {
  slowStep(run).then(() => run.step("pay", t.effect("pay")));
  return Promise.race([run.sleep("winner", "1s"), loser(run)]);
};

test("a loser with a callback takes no other branch with it", async (t) => {
  await t.start(payingBeside(t, (run) => patience(run).then(() => "timeout")));
  assert.equal((await t.until("completed")).reason, undefined);
  assert.deepEqual(t.ran, ["pay"]);
});

test("a run names the step that it has given up with an async loser", async (t) => {
  await t.start(payingBeside(t, async (run) => await patience(run)));
  assert.match((await t.until("completed")).reason, /"reserve" was given up/);
  assert.ok(
    t.sim.logs.some((it) => it.level === "warn" && /some of its branches/.test(it.message)),
  );
});

const typos = {
  "before its first step": (run) => run.order.id,
  "after its last step": (run) => run.step("pay", () => {}).then((it) => it.id),
};
for (const [name, branch] of Object.entries(typos)) {
  test(`a typo in a branch that nothing awaits blocks the run: ${name}`, async (t) => {
    await t.start((_, run) => [1].forEach(async () => await branch(run)));
    assert.match((await t.until("blocked")).reason, /a branch failed.*Cannot read/);
  });
}

test("a retry repeats the failed step that nothing has awaited", async (t) => {
  let work = throwing(new NonRetryableError("no account"));
  const run = await t.start((_, run) => void run.step("pay", () => work()));
  await t.until("blocked");
  work = t.effect("pay");
  await run.retry();
  await t.until("completed");
  assert.deepEqual(t.ran, ["pay"]);
});

test("a run whose row release 9 has written keeps the old rules", async (t) => {
  const times = new Set();
  t.node.host(flow, async (isReady, run) => {
    if (!isReady) return run.continueAsNew(true);
    times.add(Date.now());
    Math.random();
    await Promise.race([run.signal("go"), patience(run)]);
    await run.sleep("grace", "20s");
    return await run.signal("go", { timeout: "1s" }) ?? "taken by the loser";
  });
  using _release9 = installProbe({
    replaying: ({ record }) => void delete record.startDigest,
    perform: (_owner, _task, work) => work(),
    settled() {},
  });
  const run = await t.run.start(false);
  await t.sim.run(30_000);
  await run.signal("go", "yes");
  assert.equal(await run.result(), "taken by the loser");
  assert.ok(times.size > 1);
});
