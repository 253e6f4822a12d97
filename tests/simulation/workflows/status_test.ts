// A run's status and events.
import assert from "node:assert/strict";
import { z } from "zod";
import { backups } from "../../../plugin.ts";
import { workflowType } from "../../../plugins/data/workflows/requests/wire.ts";
import { extendedScenario } from "../harness.ts";
import { Cluster, once, sleep, test, workflowOf } from "./fixture.ts";

const shown = workflowOf({ status: z.string(), events: z.any(), keep: "1m" }, "shown");

/** Returns an update in a few words. */
function textOf({ value: { type, status, event, step, attempt } }) {
  return type === "attempt" ? `${step} #${attempt}` : `${type} ${status ?? event}`;
}

async function start(it, body) {
  it.program = (node) => node.host(shown, body);
  it.program(it.node);
  const client = (await it.cluster.add("u")).value;
  return await client.workflow(shown, "r").start(null);
}

test("a status is read without a replay, and replays repeat no update", async (it) => {
  let replays = 0;
  const run = await start(it, async (_, run) => {
    replays++;
    for (const stage of ["one", "two", "three"]) {
      run.setStatus(stage);
      run.emit(`in ${stage}`);
      await run.sleep(stage, "10s");
    }
    run.setStatus("done");
  });
  const updates = Array.fromAsync(run.subscribe(), textOf);
  await it.sim.run(11_000);
  const before = replays;
  assert.equal(await run.getStatus(), "two");
  assert.equal((await run.get()).status, "two");
  assert.equal(replays, before);
  await it.restart();
  const all = ["one", "two", "three"].flatMap((it) => [`event in ${it}`, `status ${it}`]);
  assert.deepEqual(await updates, [...all, "status done"]);
  const stored = await Array.fromAsync(run.subscribe());
  const rest = await Array.fromAsync(run.subscribe({ after: stored[4].sequence }), textOf);
  assert.deepEqual(rest, ["status three", "status done"]);
});

test("a reader of a step's events can tell when a retry starts over", async (it) => {
  let late;
  const run = await start(it, (_, run) =>
    run.step("answer", async ({ emit, attempt }) => {
      late?.("from an ended attempt");
      late = emit;
      for (const token of "ab") {
        emit(token);
        await sleep(100);
        assert.equal(attempt, 2);
      }
    }));
  assert.deepEqual(await Array.fromAsync(run.subscribe(), textOf), [
    "answer #1",
    "event a",
    "answer #2",
    "event a",
    "event b",
  ]);
});

test("only the latest events are kept, and a reader who has missed some is told", async (it) => {
  const run = await start(it, (_, run) =>
    run.step("count", async ({ emit }) => {
      for (let number = 1; number <= 3000; number++) {
        emit(number);
        if (number % 100 === 0) await sleep(50);
      }
    }));
  assert.equal((await Array.fromAsync(run.subscribe())).length, 3001);
  const kept = await Array.fromAsync(run.subscribe(), textOf);
  assert.deepEqual([kept.length, kept.at(-1)], [1000, "event 3000"]);
  await assert.rejects(run.subscribe({ after: 5 }).next(), /shown\/r cannot resume after 5/);
});

test("an expired run leaves no rows, and its successor none of its events", async (it) => {
  const run = await start(it, (input, run) => (run.emit(input), run.setStatus("done")));
  await run.result();
  await it.sim.run(130_000);
  const rows = await Array.fromAsync(it.node.sessions(workflowType("shown")).list());
  assert.deepEqual(rows.filter((row) => !row.key.endsWith("/meta")), []);
  const updates = Array.fromAsync(run.subscribe(), textOf);
  await it.sim.run(1000);
  await run.start("again");
  assert.deepEqual(await updates, ["event again", "status done"]);
});

test("a status and events are restored", async (it) => {
  const run = await start(it, async (_, run) => {
    run.setStatus("waiting");
    run.emit(await run.signal("go"));
  });
  await it.sim.run(1000);
  const file = await Array.fromAsync(it.node.get(backups).take());
  await run.signal("go", "lost");
  await run.result();
  await it.node.get(backups).restore(() => file, { overwrite: true });
  await run.signal("go", "kept");
  await run.result();
  assert.deepEqual(await Array.fromAsync(run.subscribe(), textOf), [
    "status waiting",
    "event kept",
  ]);
});

const mistakes = {
  "the status: ": (run) => run.setStatus(1),
  "the limit is 65536": (run) => run.emit("x".repeat(70_000)),
  "emit more from a step": (run) => Array.from({ length: 300 }, () => run.emit(1)),
  "inside a step": (run) => run.step("s", () => run.setStatus("x")),
  'no step "slep"': (run) => (run.sleep("sleep", "1s"), run.cancel("slep")),
};
for (const [text, mistake] of Object.entries(mistakes)) {
  test(`a mistake is named: ${text}`, async (it) => {
    const run = await start(it, (_, run) => mistake(run));
    const { reason } = await it.until("blocked", run);
    assert.ok(reason.includes(text.replace(": ", "")), reason);
  });
}

extendedScenario(
  "a subscriber misses nothing while hosts crash and stop",
  { ...once, seeds: 3 },
  async (sim) => {
    const cluster = await Cluster.start(sim, "abc", (node) =>
      node.host(shown, async (_, run) => {
        for (let round = 0; round < 40; round++) {
          run.emit(round);
          await run.sleep(`${round}`, "1s");
        }
      }));
    const run = await (await cluster.add("u")).value.workflow(shown, "r").start(null);
    const events = Array.fromAsync(run.subscribe(), (it) => it.value.event);
    for (const host of cluster.hosts) {
      await sim.run(sim.random.below(3000));
      await (sim.random.chance(0.5) ? host.crash() : host.stop());
      await sim.run(3000);
      await host.start();
      await sim.run(6000);
    }
    assert.deepEqual(await events, Array.from({ length: 40 }, (_, at) => at));
  },
);
