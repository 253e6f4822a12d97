// A wrong clock is named on its own node, and schedules survive it.
import assert from "node:assert/strict";
import { simulatedNode, type Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { gauge, once, startNodes } from "./fixture.ts";

const minuteMs = 60_000;
const dayMs = 24 * 60 * minuteMs;

for (
  const [id, skewMs, text] of [["c", 600_000, "600 s ahead"], [
    "w",
    -45_000,
    "45 s behind",
  ]] as const
) {
  scenario(`only the node whose clock is ${text} reports it`, once, async (sim) => {
    const nodes = (await startNodes(sim, "abcw")).map((it) => it.value);
    const unwell = () => nodes.filter((it) => it.health().status !== "healthy");
    sim.clock(id).step(skewMs);
    await sim.run(30_000);
    assert.deepEqual(unwell().map((it) => it.id), [id]);
    const [wrong] = unwell();
    assert.match(wrong.health().reasons.join(), new RegExp(`this node's clock is ${text}`));
    assert.equal(Math.round(await gauge(wrong, "mycnet_clock_offset_seconds")), skewMs / 1000);
    sim.clock(id).step(-skewMs);
    await sim.run(30_000);
    assert.deepEqual(unwell().map((it) => it.id), []);
  });
}

scenario("a clock that is left behind when the others are set is named", once, async (sim) => {
  const nodes = (await startNodes(sim, "abc")).map((it) => it.value);
  for (const id of "ab") sim.clock(id).step(600_000);
  await sim.run(30_000);
  assert.deepEqual(nodes.map((it) => it.health().status), ["healthy", "healthy", "degraded"]);
});

scenario("two nodes whose clocks differ name each other", once, async (sim) => {
  const [a, b] = await startNodes(sim, "ab");
  b.clock.step(600_000);
  await sim.run(30_000);
  assert.match(a.value.health().reasons.join(), /behind the time on "b"; too few nodes/);
  assert.match(b.value.health().reasons.join(), /ahead of the time on "a"; too few nodes/);
});

extendedScenario(
  "a job keeps its schedule while one clock is ahead, and afterwards",
  once,
  async (sim) => {
    const nodes = await startNodes(sim, "abc");
    const times: number[] = [];
    for (const { value } of nodes) {
      value.cron("tidy", "* * * * *", ({ at }) => void times.push(at.getTime()));
    }
    await sim.run(minuteMs);
    for (const stepMs of [50 * minuteMs, -50 * minuteMs]) {
      sim.clock("c").step(stepMs);
      await sim.run(2 * minuteMs);
      const before = times.length;
      await sim.run(3 * minuteMs);
      assert.equal(times.length - before, 3);
      assert.deepEqual(nodes[0].value.health().reasons, []);
    }
    assert.equal(new Set(times).size, times.length);
    assert.deepEqual(nodes[2].value.health().reasons, []);
  },
);

extendedScenario("a job goes on once all clocks are set back", once, async (sim) => {
  const nodes = await startNodes(sim, "abc");
  let runs = 0;
  for (const { value, clock } of nodes) {
    clock.step(dayMs / 2);
    value.cron("tidy", "* * * * *", () => void runs++);
  }
  await sim.run(2 * minuteMs);
  for (const { clock } of nodes) clock.step(-dayMs / 2);
  await sim.run(2 * minuteMs);
  runs = 0;
  await sim.run(2 * minuteMs);
  assert.equal(runs, 2);
  assert.deepEqual(nodes.flatMap((it) => it.value.health().reasons), []);
});

/** Delays everything between the worker and the full nodes. */
function delayWorker(sim: Simulation, ms: number): void {
  for (const id of "abc") sim.link("w", id, { delay: { kind: "constant", ms } });
}

function rewinds(sim: Simulation): number {
  return sim.logs.filter((it) => it.message.includes("schedule was set back")).length;
}

extendedScenario(
  "a slow link neither hides a wrong clock nor looks like one",
  once,
  async (sim) => {
    const [, , , worker] = await startNodes(sim, "abcw");
    const reasons = () => worker.value.health().reasons.filter((it) => it.includes("clock"));
    const times: number[] = [];
    worker.value.cron("tidy", "* * * * *", { idempotent: true }, ({ at }) => {
      times.push(at.getTime());
    });
    delayWorker(sim, 1100);
    worker.clock.step(9000);
    await sim.run(2 * minuteMs);
    assert.deepEqual(reasons(), []);
    worker.clock.step(-3 * minuteMs);
    await sim.run(4 * minuteMs);
    assert.match(reasons().join(), /this node's clock is 1\d\d s behind/);
    assert.equal(new Set(times).size, times.length);
    assert.equal(rewinds(sim), 0);
  },
);

extendedScenario(
  "a client's wrong clock that moves a job's schedule is reported",
  once,
  async (sim) => {
    const [a] = await startNodes(sim, "abc");
    const plugins = { raft: true, static: { seeds: ["a:7000"] } };
    const client = await sim.node("x", simulatedNode({ node: { type: "hyphae" }, plugins }));
    for (const it of [a, client]) it.value.cron("tidy", "* * * * *", () => {});
    await sim.run(minuteMs);
    client.clock.step(10 * minuteMs);
    await sim.run(4.5 * minuteMs);
    assert.match(a.value.health().reasons.join(), /"tidy" .* clock is ahead .* run was on x/);
    assert.equal(rewinds(sim), 1);
    client.clock.step(-10 * minuteMs);
    await sim.run(2 * minuteMs);
    for (const it of [a, client]) assert.deepEqual(it.value.health().reasons, []);
  },
);
