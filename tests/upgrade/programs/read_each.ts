/** Runs a reader on many fixtures in one process, because loading the runtime costs more than each. */
import { setClock, writtenAt } from "./fixture_node.ts";
import { createCluster } from "./new_cluster.ts";

/** One folder to read. A reader's argument is a list of these as JSON. */
export interface Reading {
  readonly folder: string;
  /** The state key, or "". */
  readonly stateKey: string;
  /** If set, the folder is empty. It gets a new cluster, into which this backup is restored. */
  readonly backup?: string;
}

/** What a folder holds, or why it could not be read. */
export interface Outcome {
  readonly contents?: unknown;
  readonly error?: string;
}

type Reader = (folder: string, backup: string | undefined) => Promise<unknown>;

async function outcomeOf(read: Reader, { folder, backup }: Reading): Promise<Outcome> {
  try {
    if (backup !== undefined) await createCluster(folder);
    return { contents: await read(folder, backup) };
  } catch (error) {
    return { error: Deno.inspect(error) };
  }
}

/**
 * Reads each folder of the program's argument an hour after it was written, and prints the outcomes
 * as one line of JSON.
 * @param atOnce how many folders are open at a time. They share the clock and the state key.
 */
export async function readEach(read: Reader, atOnce: number = 5): Promise<void> {
  const readings: Reading[] = JSON.parse(Deno.args[0]);
  const outcomes = new Map<Reading, Outcome>();
  for (const [stateKey, group] of Map.groupBy(readings, (it) => it.stateKey)) {
    Deno.env.set("MYCNET_STATE_KEY", stateKey);
    setClock(writtenAt + 3_600_000);
    const unread = group.values();
    const readRest = async (): Promise<void> => {
      for (const reading of unread) outcomes.set(reading, await outcomeOf(read, reading));
    };
    await Promise.all(Array.from({ length: atOnce }, readRest));
  }
  console.log(JSON.stringify({ event: "read", outcomes: readings.map((it) => outcomes.get(it)) }));
}
