/** Decides what happens in each life, from its seed and the test's arguments. */
import { parseArgs } from "node:util";
import { Random } from "../../../simulation.ts";
import { areSeedsGiven, seedsFor } from "../../harness/seeds.ts";
import * as events from "./events/mod.ts";
import type { LifeEvent } from "./event.ts";
import * as workloads from "./workloads/mod.ts";

type WorkloadName = keyof typeof workloads;
type EventName = keyof typeof events;

/** All that determines a life. */
export interface Plan {
  readonly seed: number;
  readonly workloads: readonly WorkloadName[];
  /** Each step is an event, followed by the faults that strike during it. */
  readonly steps: readonly (readonly EventName[])[];
  /** How long a new copy of the `log` workload takes. Above 0, networks and disks are slow too. */
  readonly copySeconds: number;
  /** Whether to print the nodes' logs. */
  readonly logs: boolean;
}

const stepsPerLife = 2;
const { values: given } = parseArgs({
  args: Deno.args,
  strict: false,
  options: {
    "workloads": { type: "string" },
    "events": { type: "string" },
    "copy-seconds": { type: "string" },
    "logs": { type: "boolean" },
  },
});
const allWorkloads = Object.keys(workloads) as WorkloadName[];

function eventsOf(kind: LifeEvent["kind"]): EventName[] {
  return (Object.keys(events) as EventName[]).filter((it) => events[it].kind === kind);
}

function drawStep(random: Random): EventName[] {
  if (random.chance(0.3)) return [random.pick([...eventsOf("outage"), ...eventsOf("fault")])];
  const planned = random.pick(eventsOf("planned"));
  return random.chance(0.5) ? [planned, random.pick(eventsOf("fault"))] : [planned];
}

/** Swarm testing (Groce et al., 2012): a life without some features stresses the others more. */
function drawPlan(seed: number): Plan {
  const random = new Random(seed).fork("plan");
  const certain = random.pick(allWorkloads);
  return {
    seed,
    workloads: allWorkloads.filter((it) => random.chance(0.3) || it === certain),
    steps: Array.from({ length: stepsPerLife }, () => drawStep(random)),
    copySeconds: random.pick([0, 0, 5, 40]),
    logs: given.logs === true,
  };
}

function parseNames<T extends object>(text: string, separator: string, known: T): (keyof T)[] {
  const names = text.split(separator);
  const unknown = names.find((it) => !(it in known));
  if (unknown === undefined) return names as (keyof T)[];
  throw new Error(`"${unknown}" is not one of ${Object.keys(known).join(", ")}`);
}

function withArguments(plan: Plan): Plan {
  const chosen = given.workloads === "all" ? allWorkloads : given.workloads ?? plan.workloads;
  const steps = `${given.events ?? stepsOf(plan)}`.split(",");
  return {
    ...plan,
    workloads: parseNames(`${chosen}`, ",", workloads),
    steps: steps.map((it) => parseNames(it, "+", events)),
    copySeconds: Number(given["copy-seconds"] ?? plan.copySeconds),
  };
}

/** Without arguments: every workload with every event but the faults, a slow copy, and 3 seeds. */
export function plansToRun(): Plan[] {
  const drawn = seedsFor(10).map(drawPlan).map(withArguments);
  if (areSeedsGiven || given.workloads || given.events) return drawn;
  const base = { ...drawn[0], workloads: allWorkloads, copySeconds: 0 };
  return [
    ...[...eventsOf("planned"), ...eventsOf("outage")].map((it) => ({ ...base, steps: [[it]] })),
    { ...base, workloads: ["log"], steps: [["blueGreen"]], copySeconds: 240 },
    ...drawn,
  ];
}

function stepsOf(plan: Plan): string {
  return plan.steps.map((it) => it.join("+")).join();
}

/** Names a life in a few words. */
export function titleOf(plan: Plan): string {
  return `seed ${plan.seed}: ${stepsOf(plan)}${plan.copySeconds > 0 ? ", slow copies" : ""}`;
}

/** Returns the command that repeats a life. */
export function commandOf(plan: Plan): string {
  const chosen = `${plan.workloads}` === `${allWorkloads}` ? "all" : plan.workloads;
  return "deno test -A --no-check tests/simulation/life/life_test.ts -- --seeds 1 " +
    `--from ${plan.seed} --workloads ${chosen} --events ${stepsOf(plan)} ` +
    `--copy-seconds ${plan.copySeconds}`;
}
