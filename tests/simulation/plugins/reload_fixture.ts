/** A server whose own plugin restarts, and a node that calls it. */
import { z } from "zod";
import type { Node } from "../../../mod.ts";
import {
  capability,
  definePlugin,
  maybe,
  messenger,
  publicGateway,
  queues,
  type Scope,
  services,
  sessions,
  topics,
} from "../../../plugin.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";

const needs = { services, messenger, queues, sessions, topics, gateway: maybe(publicGateway) };
export type Setup = (scope: Scope<{ revision: number }, typeof needs>) => unknown;

export const once = { seeds: 1, runs: 1, stopNodes: false } as const;
export const database = capability<object>("database");
export const sleep = (ms: number) => new Promise<void>((resolve) => setTimeout(resolve, ms));

/** Returns a setup that takes so long in a reload. */
export function slowSetup(ms: number): Setup {
  return ({ config, host }) => config.revision > 0 ? host.sleep(ms) : undefined;
}

/** Starts a full node with the plugin. `reload` restarts that. */
export async function startServer(
  sim: Simulation,
  setup: Setup,
  program: (node: Node) => unknown,
  { id = "a", plugins = {} } = {},
) {
  const use = definePlugin({
    name: "database",
    summary: "Connects.",
    provides: database,
    needs,
    config: z.strictObject({ revision: z.int() }),
    async setup(scope) {
      await setup(scope);
      return {};
    },
  });
  let revision = 0;
  const declared = () => ({ ...plugins, database: { use, config: { revision } } });
  const start = simulatedNode({
    plugins: { raft: true, static: { seeds: ["a:7000"] }, ...declared() },
  });
  const machine = await sim.node(id, async (host, context) => {
    const node = await start(host, context);
    await program(node);
    return node;
  });
  const reload = () => {
    revision++;
    return machine.value.reconfigure({ plugins: declared() });
  };
  return { machine, node: machine.value, reload };
}

/** Starts a worker node, and lets the cluster settle. */
export async function startCaller(sim: Simulation, settleMs = 3000): Promise<Node> {
  const plugins = { raft: true, static: { seeds: ["a:7000"] } };
  const { value } = await sim.node(
    "caller",
    simulatedNode({ node: { type: "rhizomorph" }, plugins }),
  );
  await sim.run(settleMs);
  return value;
}

/** Resolves with "ok", or the code of the error. */
export function outcomeOf(work: Promise<unknown>): Promise<string> {
  return work.then(() => "ok", (error) => error.code ?? error.message);
}

/** Submits work 40 times and reloads halfway. Returns the distinct outcomes. */
export async function underLoad(
  sim: Simulation,
  reload: () => Promise<unknown>,
  submit: () => Promise<unknown>,
  intervalMs = 20,
): Promise<string[]> {
  const outcomes: Promise<string>[] = [];
  for (let at = 0; at < 40; at++) {
    if (at === 20) outcomes.push(outcomeOf(reload()));
    outcomes.push(outcomeOf(submit()));
    await sim.run(intervalMs);
  }
  return [...new Set(await sim.track("work", Promise.all(outcomes)))];
}
