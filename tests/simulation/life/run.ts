/** Runs one life: starts the cluster, goes through the steps, and checks after each. */
import { coordination, replicationLog } from "../../../plugin.ts";
import { type SimLogLine, simulate } from "../../../simulation.ts";
import { assertHeals } from "../liveness.ts";
import * as events from "./events/mod.ts";
import { Life } from "./life.ts";
import * as moments from "./moments.ts";
import { commandOf, type Occurrence, type Plan } from "./plan.ts";
import * as workloads from "./workloads/mod.ts";

/** The time for jobs, runs and watches to finish once the cluster is healthy, in ms. */
const settleMs = 60_000;
/** Link checks are most of a life's events, so only every fourth seed has them at the default rate. */
const rareChecks = [
  { path: ["plugins", "peers", "paths", "checkInterval"], value: "500ms" },
  { path: ["plugins", "peers", "healthCheck", "activeInterval"], value: "500ms" },
];
const noLeases = { path: ["plugins", "replication-log", "readLeases"], value: false };

/** A node that has left leaves nothing behind. */
async function remainsOfDeparted({ cluster, departed }: Life): Promise<string[]> {
  const node = cluster.anyFullNode().value;
  const { voters, learners } = await node.get(coordination).status();
  const logs = await node.get(replicationLog).status();
  return [{ name: "Raft", hosts: [...voters, ...learners] }, ...logs].flatMap(({ name, hosts }) =>
    hosts.filter((id) => departed.has(id)).map((id) => `${name} lists ${id}`)
  );
}

/** Only an event that loses writes may be reported as such, even for a moment. */
function checkNoFalseAlarm({ sim }: Life, { steps }: Plan): void {
  if (steps.flat().some((it) => events[it.event].kind === "loss")) return;
  const alarm = sim.logs.find((it) => it.message.includes("has lost acknowledged writes"));
  if (alarm !== undefined) sim.fail(`${alarm.node} raises a false alarm: ${alarm.message}`);
}

async function check(life: Life): Promise<void> {
  await life.load.pause();
  for (const [name, workload] of life.workloads) {
    const problems = () => workload.check(life.cluster.anyFullNode().value);
    await life.eventually(`${name} fails its check`, settleMs, problems);
  }
  if (!life.isDisturbed) return;
  await assertHeals(life.sim, life.cluster.hosts);
  await life.health.untilGood();
  life.endDisturbance();
}

async function runEvent(life: Life, occurrence: Occurrence): Promise<void> {
  const { event, moment = "burst", mark } = occurrence;
  life.note(`EVENT ${event}`);
  if (events[event].kind !== "planned") life.disturb();
  await events[event].run(life, async () => {
    const host = await moments[moment](life, mark);
    life.load.burst(); // These requests meet the failover.
    return host;
  });
}

async function runStep(life: Life, step: readonly Occurrence[]): Promise<void> {
  const { sim, load } = life;
  load.resume();
  load.burst();
  await sim.run(700);
  let startMs = 0;
  await Promise.all(step.map(async (occurrence, index) => {
    const waitsForMark = occurrence.moment === "mark";
    if (index > 0 && !waitsForMark) startMs += sim.random.below(sim.random.pick([500, 3000, 7000]));
    await sim.run(startMs);
    await runEvent(life, occurrence);
  }));
  await life.health.untilGood();
  load.burst();
  await check(life);
  life.faults.clear();
}

async function live(life: Life, plan: Plan): Promise<void> {
  if (plan.copySeconds > 0) life.cluster.slowDown();
  if (plan.seed % 4 !== 0) life.cluster.changes.push(...rareChecks);
  if (plan.traits.includes("noLeases")) life.cluster.changes.push(noLeases);
  for (const name of plan.workloads) life.workloads.set(name, workloads[name](life));
  for (let count = 0; count < 3; count++) await life.cluster.addHost();
  if (plan.traits.includes("workerHosts")) {
    for (let count = 0; count < 2; count++) await life.cluster.addHost("rhizomorph");
  }
  if (plan.traits.includes("natWorker")) life.cluster.putWorkerBehindNat();
  await life.cluster.addWorker();
  using _monitor = life.health.monitor();
  await life.health.untilGood();
  await check(life);
  life.copySeconds = plan.copySeconds;
  for (const step of plan.steps) {
    await runStep(life, step);
    checkNoFalseAlarm(life, plan);
  }
  await life.eventually("a node has left", settleMs, () => remainsOfDeparted(life));
  await life.health.untilGood();
}

function printLogs({ sim, timeline }: Life): void {
  console.log(timeline.join("\n"));
  const isShown = (line: SimLogLine) => line.level !== "debug";
  for (const { at, node, level, message, fields } of sim.logs.filter(isShown)) {
    console.log((at / 1000).toFixed(3), node, level, message, JSON.stringify(fields));
  }
}

/** Runs a life. Its error has the seed, the timeline and the command that repeats it. */
export async function runLife(plan: Plan): Promise<void> {
  const maxVirtualMs = plan.steps.length * (600 + 8 * plan.copySeconds) * 1000;
  let life!: Life;
  try {
    await simulate({ seed: plan.seed, runs: 1, stopNodes: false, maxVirtualMs }, (sim) => {
      life = new Life(sim);
      return live(life, plan);
    });
    console.log(`${Math.round(life.sim.now / 1000)} s, ${life.load.summary}`);
  } catch (error) {
    const { cause } = error as Error;
    life.note("FAILED");
    const lines = [`seed ${plan.seed}: ${cause}`, ...life.timeline, `Repeat: ${commandOf(plan)}`];
    throw new Error(lines.join("\n"), { cause });
  } finally {
    if (plan.logs) printLogs(life);
  }
}
