/**
 * A deterministic simulator. It runs your nodes and services in virtual time from one seed, on a
 * network with configurable loss, delay and partitions.
 *
 * @example A call survives the loss of the node that would have served it.
 * ```ts
 * import { simulate, simulatedNode } from "@mycnet/runtime/simulation";
 * import { defineService } from "@mycnet/runtime";
 * import { z } from "zod";
 * import assert from "node:assert/strict";
 *
 * const clock = defineService("clock", {
 *   version: 1,
 *   methods: { zone: { input: z.object({}), output: z.string(), idempotent: true } },
 * });
 *
 * await simulate({ seed: 7 }, async (sim) => {
 *   const seeds = ["a:7000", "b:7000"];
 *   const start = simulatedNode({ plugins: { static: { seeds } } });
 *   const a = await sim.node("a", start);
 *   const b = await sim.node("b", start);
 *   const c = await sim.node("c", start);
 *   a.value.serve(clock, { zone: () => "UTC" });
 *   b.value.serve(clock, { zone: () => "UTC" });
 *   const client = c.value.client(clock);
 *   assert.equal(await client.zone({}), "UTC");
 *   a.crash({ connections: "silent" });
 *   assert.equal(await client.zone({}, { timeout: "10s" }), "UTC");
 * });
 * ```
 * @module
 */
import type { NodeOptions } from "./core/node/config/options.ts";
import { choosesPlugin, overPresets } from "./core/node/config/presets.ts";
import type { PluginsConfig } from "./core/kernel/plugins_config.ts";
// @ts-types="./core/node/opaque.d.ts"
import { createNodeWith } from "./core/node/create_node.ts";
import { validateOptions } from "./core/kit/options.ts";
import * as rules from "./core/node/option_rules.ts";
import type { Node } from "./core/node/node.ts";
import type { StartNode } from "./simulator/node.ts";
import { bindNode } from "./simulator/process.ts";
import { compareCrashes, type SimulateWorkflowOptions } from "./simulator/workflows/compare.ts";
import type { WorkflowScript } from "./simulator/workflows/trial.ts";
// @ts-types="./core/node/opaque.d.ts"
import { catalog } from "./plugins/catalog/mod.ts";
import { loadLazyModules } from "./plugins/shared/node/lazy_module.ts";

export {
  type DatagramTarget,
  type End,
  type LinkConditions,
  Machine,
  MachineClock,
  Network,
  type NetworkOptions,
  type Path,
  type StreamFacts,
  type StreamListener,
} from "./simulator/network.ts";
export {
  type CrashOptions,
  type NodeContext,
  type NodeState,
  SimNode,
  type StartNode,
  type Stoppable,
} from "./simulator/node.ts";
export { type Delay, Random } from "./simulator/random.ts";
export { Loop, Scheduler, type SchedulerOptions } from "./simulator/scheduler.ts";
export type { SimLogLine } from "./simulator/sim_host.ts";
export {
  type Script,
  simulate,
  type SimulateOptions,
  type SimulationResult,
} from "./simulator/simulate.ts";
export { Simulation, type SimulationOptions } from "./simulator/simulation.ts";
export { SimDisk } from "./simulator/store.ts";
export type { SimTransportOptions } from "./simulator/transport.ts";
export type { SimulateWorkflowOptions } from "./simulator/workflows/compare.ts";
export type { WorkflowScript, WorkflowSimulation } from "./simulator/workflows/trial.ts";

// The first import of a module takes an unpredictable number of turns of the
// event loop, so every built-in is imported before any clock starts.
await loadLazyModules();

/**
 * Returns the start function of a complete node, for `sim.node(name, start)`. The node's id is the
 * name, and it listens at `name:7000` on simulated transports. It has no admin endpoint, and gossips
 * only with `swim: { insecure: true }`.
 * @param options overrides of these defaults, per plugin. `raft: true` enables locks, cron jobs and
 * stores: full nodes keep them on their simulated disks, and the first one bootstraps the group.
 */
export function simulatedNode(
  options: Pick<NodeOptions, "defaults" | "node" | "plugins" | "profiles"> = {},
): StartNode<Node> {
  const { defaults, node, plugins, profiles } = rules.createNode;
  validateOptions("simulatedNode", options, { defaults, node, plugins, profiles });
  const decides = options.plugins?.raft === true &&
    (options.node?.type ?? "sclerotia") === "sclerotia";
  const presets = {
    "identity": { insecure: true, folder: false },
    "admin": false,
    "http-gateway": false,
  };
  const isStoreLeftOut = !decides &&
    (options.defaults === false || options.plugins?.file !== undefined);
  const store: PluginsConfig = isStoreLeftOut || choosesPlugin(options.plugins?.file)
    ? {}
    : { file: {} };
  return (host, context) => {
    const created = createNodeWith(catalog, {
      config: false,
      cwd: "/",
      host,
      adapt: (entries) => context.substitute(entries),
      defaults: options.defaults,
      profiles: options.profiles ?? {},
      node: {
        id: context.name,
        cluster: "simulated",
        type: "sclerotia",
        bindAddress: "0.0.0.0:7000",
        ...options.node,
      },
      plugins: {
        ...overPresets(catalog.builtIns, presets, options.plugins),
        ...store,
        ...decides && { raft: { bootstrap: context.claims?.("founder") ?? false } },
      },
    });
    // Not chained: one more promise before the start resolves could change a seed's trace.
    created.then(bindNode, () => {});
    return created;
  };
}

/**
 * Runs a test of workflows undisturbed, and then once for each point at which their host can crash.
 * The clock jumps whenever all runs wait.
 * @returns the script's value in the undisturbed simulation.
 * @throws `simulation_failed` if a crash changes that value, a run's final state or its steps.
 */
export function simulateWorkflow<T>(
  script: WorkflowScript<T>,
  options: SimulateWorkflowOptions = {},
): Promise<T> {
  return compareCrashes(simulatedNode, script, options);
}

export type { Datagrams } from "./core/contracts/transport.ts";
export type { Store } from "./core/contracts/store.ts";
