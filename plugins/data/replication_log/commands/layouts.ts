/**
 * Changes a log's layout.
 *
 * The new shards form a new generation of the log. `propose` stores a _plan_ in the log's drop
 * record (records/generations.ts), which makes the hosts open that generation beside the old one.
 * `plugins/data/sessions/reshard` copies the data, and `settle` then switches to the plan or
 * cancels it. Both outcomes are a compare-and-set of the same record, so exactly one happens.
 */
import { type Coordination, type Host, MycnetError } from "../../../../core/mod.ts";
import type { LayoutChanges } from "../../../shared/shards/layout.ts";
import { dropKey } from "../../../shared/shards/log_generation.ts";
import { nextGeneration, switchedTo } from "../records/generations.ts";
import { readRecords } from "../records/read.ts";
import type { LogRecords } from "../records/records.ts";
import type { FollowedLogs } from "../routing/followed_logs.ts";

/** The dependencies of {@linkcode layoutChanges}. */
export interface LayoutDependencies {
  readonly host: Host;
  readonly coordination: Coordination;
  readonly followed: FollowedLogs;
  readonly signal: AbortSignal;
}

/** Returns the operations on layouts. They work on any node. */
export function layoutChanges(dependencies: LayoutDependencies): LayoutChanges {
  const { host, followed, signal } = dependencies;
  const read = async (name: string): Promise<LogRecords> => {
    const [records] = await readRecords(dependencies, { key: dropKey(name) }, [name]);
    return records;
  };
  return {
    read: async (name) => (await read(name)).drop,

    async propose(name, wanted) {
      const records = await read(name);
      const { drop } = records;
      const plan = { ...wanted, generation: nextGeneration(drop, host.wallTime()) };
      const isFree = drop.phase === undefined && drop.plan === undefined;
      const proposed = { ...drop, plan, planned: plan.generation };
      if (isFree && await records.writeDrop(proposed, signal)) return plan;
      throw new MycnetError("conflict", `"${name}" is being resharded or dropped already`, {
        remedy: "Wait until that has ended.",
      });
    },

    // Returns true if the log has switched to this generation, also if another call has settled it.
    async settle(name, generation, outcome) {
      for (;;) {
        const records = await read(name);
        const { plan, ...withoutPlan } = records.drop;
        const isSettled = plan?.generation !== generation;
        if (isSettled) return withoutPlan.layout?.generation === generation;
        const settled = outcome === "switch" ? switchedTo(plan) : withoutPlan;
        if (await records.writeDrop(settled, signal)) return outcome === "switch";
      }
    },

    follow: (name, plan, ended) => followed.pinned(name, plan, ended),
  };
}
