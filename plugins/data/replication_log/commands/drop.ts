/**
 * Drops a log by starting its next generation. Files, rows and messages carry their generation in
 * their names, so old copies are never used again, and each node deletes them in its own time.
 *
 * The log's drop record passes through two phases, each by compare-and-set:
 *
 * 1. `proposed`: any running host vetoes it. No shard's record can change before that, so a host
 *    that starts meanwhile cannot acknowledge a write that the drop then deletes.
 * 2. `deleting`: the generation has risen. The other records may need several transactions to
 *    delete. After an interruption, the next drop or the next host finishes that.
 */
import { MycnetError } from "../../../../core/mod.ts";
import { stillHosted } from "../../../shared/shards/log_generation.ts";
import { nextGeneration } from "../records/generations.ts";
import { readRecords } from "../records/read.ts";
import type { LogRecords } from "../records/records.ts";
import { noSuchLog, type OperationDependencies } from "./operations.ts";

/** The time that hosts get for a veto, in ms. */
const vetoMs = 3000;

/** Deletes a log with all its data. It fails while any running node hosts the log. */
export async function dropLog(dependencies: OperationDependencies, name: string): Promise<void> {
  const { host, self, signal } = dependencies;
  if (self.type !== "sclerotia") {
    const message = `only a full node can drop "${name}", and this is a ${self.type}`;
    throw new MycnetError("permission_denied", message, {
      remedy: "Run the command on a full node (sclerotia).",
    });
  }
  const records = await readLog(dependencies, name);
  const wasInterrupted = records.drop.phase === "deleting";
  if (!wasInterrupted) {
    const isAgreed = await proposeDrop(dependencies, records);
    if (!isAgreed) throw refusalOf(await readLog(dependencies, name));
  }
  await records.finishDrop(signal);
  host.log.warn("An operator dropped a session type or log.", { log: name });
}

/** Reads the records of a log. Throws unless it has shards, hosts or an unfinished drop. */
async function readLog(dependencies: OperationDependencies, name: string): Promise<LogRecords> {
  const logs = (await readRecords(dependencies))
    .filter((it) => it.shards !== undefined || it.hosts.length > 0 || it.drop.phase);
  const records = logs.find((it) => it.name === name);
  if (records === undefined) throw noSuchLog(name, logs);
  return records;
}

/** Says why a proposal has failed, from the records after it. */
function refusalOf({ name, drop }: LogRecords): Error {
  if (drop.vetoedBy !== undefined) return stillHosted(name, [drop.vetoedBy]);
  return new MycnetError("conflict", `another drop of "${name}" is in progress`, {
    remedy: "Check its result with `mycnet sessions`.",
  });
}

/**
 * Takes the drop record to the phase `deleting`. A veto rewrites the record, so that the second
 * compare-and-set fails. Returns false after a veto, or after a race with another drop.
 */
async function proposeDrop(
  { host, signal }: OperationDependencies,
  records: LogRecords,
): Promise<boolean> {
  const { drop } = records;
  const proposal = { ...drop, vetoedBy: undefined, phase: "proposed" } as const;
  const isProposed = await records.writeDrop(proposal, signal);
  if (!isProposed) return false;
  await host.sleep(vetoMs, signal);
  const generation = nextGeneration(drop, host.wallTime());
  return await records.writeDrop({ generation, phase: "deleting" }, signal);
}
