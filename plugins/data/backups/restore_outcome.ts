/** Checks after a restore of what was lost that the data answers again. */
import { forEachConcurrently, textOf } from "../../../core/mod.ts";
import type { Run } from "./run.ts";

const concurrentShards = 32;

/** A type that does not answer. */
export interface Outage {
  readonly type: string;
  readonly warning: string;
}

/** Asks every shard of these types, for as long as a failover may take. */
export async function findOutages(run: Run, types: readonly string[]): Promise<Outage[]> {
  const outages = await Promise.all(types.map((type) => findOutage(run, type)));
  return outages.filter((it) => it !== undefined);
}

async function findOutage(run: Run, type: string): Promise<Outage | undefined> {
  try {
    const shards = await run.open(type);
    await forEachConcurrently(
      shards.all,
      concurrentShards,
      (it) => shards.ask(it, "isEmpty", null),
    );
    return undefined;
  } catch (error) {
    run.signal.throwIfAborted();
    const warning = `"${type}" stays unavailable: ${textOf(error)}. If it has too few copies, ` +
      "start your program on another host.";
    return { type, warning };
  }
}
