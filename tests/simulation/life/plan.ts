/** Decides what happens in each life, from its seed and the test's arguments. */
import { parseArgs } from "node:util";
import { didYouMean } from "../../../core/kernel/nearest.ts";
import { Random } from "../../../simulation.ts";
import { areSeedsGiven, sampled, seedsFor } from "../../harness/seeds.ts";
import * as events from "./events/mod.ts";
import { allMarks } from "./marks.ts";
import * as moments from "./moments.ts";
import { allWorkloads, type EventName, eventsOf, type WorkloadName } from "./names.ts";
import { type Arguments, standardLives } from "./standard_lives.ts";

/** The ways in which a cluster can differ from three full nodes with default settings. */
const allTraits = ["workerHosts", "noLeases", "natWorker"] as const;

/** An event, and for a fault or an outage the moment at which it strikes. */
export interface Occurrence {
  readonly event: EventName;
  readonly moment?: keyof typeof moments | undefined;
  /** With the moment `mark`, the only mark to wait for. */
  readonly mark?: string | undefined;
}

/** All that determines a life. */
export interface Plan {
  readonly seed: number;
  readonly workloads: readonly WorkloadName[];
  /** The events of a step overlap: each starts up to a few seconds after the one before it. */
  readonly steps: readonly (readonly Occurrence[])[];
  readonly traits: readonly (typeof allTraits)[number][];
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
    "traits": { type: "string" },
    "copy-seconds": { type: "string" },
    "logs": { type: "boolean" },
  },
});

/** True if no argument selects the lives. */
export const isStandardRun: boolean = !areSeedsGiven && !given.workloads && !given.events;

function drawStep(random: Random): Occurrence[] {
  const strike = (names: EventName[]): Occurrence => ({
    event: random.pick(names),
    moment: random.pick([undefined, "commit", "answer", "mark", "mark"] as const),
  });
  if (random.chance(0.3)) return [strike([...eventsOf("outage"), ...eventsOf("fault")])];
  const step: Occurrence[] = [{ event: random.pick(eventsOf("planned")) }];
  if (random.chance(0.25)) step.unshift(strike(eventsOf("fault")));
  if (random.chance(0.5)) step.push(strike(eventsOf("fault")));
  return step;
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
    traits: allTraits.filter(() => random.chance(0.3)),
    logs: given.logs === true,
  };
}

function parseName<T extends string>(name: string, known: readonly T[]): T {
  if (known.includes(name as T)) return name as T;
  throw new Error(`"${name}" is unknown${didYouMean(name, known)} (known: ${known.join(", ")})`);
}

function parseNames<T extends string>(text: string, known: readonly T[]): readonly T[] {
  if (text === "all") return known;
  return text === "none" ? [] : text.split(",").map((it) => parseName(it, known));
}

function parseOccurrence(text: string): Occurrence {
  const [name, aim] = text.split("@");
  const event = parseName(name, Object.keys(events));
  if (aim !== undefined && events[event].kind === "planned") {
    throw new Error(`"${text}": ${event} is planned, and only a fault or an outage can be aimed`);
  }
  const moment = aim && parseName(aim, [...Object.keys(moments), ...allMarks]);
  if (allMarks.includes(moment)) return { event, moment: "mark", mark: moment } as Occurrence;
  return { event, moment } as Occurrence;
}

function withArguments(plan: Plan, chosen: Arguments): Plan {
  const steps = (chosen.events ?? stepsOf(plan)).split(",");
  return {
    ...plan,
    workloads: chosen.workloads ? parseNames(chosen.workloads, allWorkloads) : plan.workloads,
    steps: steps.map((it) => it.split("+").map(parseOccurrence)),
    traits: chosen.traits ? parseNames(chosen.traits, allTraits) : plan.traits,
    copySeconds: Number(chosen["copy-seconds"] ?? plan.copySeconds),
  };
}

/** Without arguments: the standard lives, and three seeds, of which CI runs one. */
export function plansToRun(): Plan[] {
  const drawn = seedsFor(10).map((seed) => withArguments(drawPlan(seed), given as Arguments));
  if (!isStandardRun) return drawn;
  const base = { ...drawn[0], workloads: allWorkloads, traits: [], copySeconds: 0 };
  return [...standardLives().map((it) => withArguments(base, it)), ...sampled(drawn)];
}

function stepsOf(plan: Plan): string {
  const textOf = ({ event, moment, mark }: Occurrence) =>
    moment ? `${event}@${mark ?? moment}` : event;
  return plan.steps.map((it) => it.map(textOf).join("+")).join();
}

/** Names a life in a few words. */
export function titleOf(plan: Plan): string {
  const traits = [...plan.traits, ...plan.copySeconds > 0 ? ["slow copies"] : []];
  const alone = plan.workloads.length === 1 ? [`only ${plan.workloads}`] : [];
  return `seed ${plan.seed}: ${[stepsOf(plan), ...traits, ...alone].join(", ")}`;
}

/** Returns the command that repeats a life. */
export function commandOf(plan: Plan): string {
  const chosen = `${plan.workloads}` === `${allWorkloads}` ? "all" : plan.workloads;
  return "deno test -A --no-check tests/simulation/life/life_test.ts -- --seeds 1 " +
    `--from ${plan.seed} --workloads ${chosen} --events ${stepsOf(plan)} ` +
    `--traits ${plan.traits.join() || "none"} --copy-seconds ${plan.copySeconds}`;
}
