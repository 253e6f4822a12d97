/**
 * An id that tells this cluster from any other, even from one that has the same name and was
 * restored from its backup. A consumer stores it in an external system, to notice that another
 * cluster writes.
 */
import type { Coordination, Host } from "../../../../core/mod.ts";

/** Backups leave this table out. */
const table = "mycnet.instance";

/** Returns the id, which the first caller creates. @throws `no_quorum`, `aborted`. */
export async function clusterInstanceId(
  host: Host,
  engine: Coordination,
  signal: AbortSignal,
): Promise<string> {
  // If several nodes create one at once, the oldest counts.
  const readOldest = async (): Promise<string | undefined> =>
    (await engine.read(table, { limit: 1, signal })).entries[0]?.key;
  const known = await readOldest();
  if (known !== undefined) return known;
  await engine.commit({ then: [{ table, key: host.id(), value: new Uint8Array() }] }, { signal });
  return (await readOldest())!;
}
