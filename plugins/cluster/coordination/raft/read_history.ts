/** Reads a table's recent changes from the history of the Raft leader. */
import type { TableChange } from "@mycnet/protocols/coordination";
import { CallError, type CallOptions, type Client, isServiceError } from "../../../../core/mod.ts";
import { coordinationService } from "./service.ts";

/**
 * See `Coordination.readChanges`.
 * @param to names the leader.
 */
export async function readHistory(
  client: Client<typeof coordinationService>,
  table: string,
  from: number,
  to: CallOptions,
): Promise<TableChange[] | undefined> {
  if (to.node === undefined) throw new CallError("unavailable", "no Raft leader is known");
  // Any member streams its changes. One that answers a read has applied all that are acknowledged.
  await Array.fromAsync(client.list({ table, query: { limit: 1 } }, to));
  const changes: TableChange[] = [];
  try {
    for await (const change of client.changes({ tables: [table], after: from - 1 }, to)) {
      const { revision, entries } = change;
      if (entries.length === 0) return changes; // The stream has caught up.
      changes.push({ revision, entries });
    }
  } catch (error) {
    if (isServiceError(coordinationService, error)) return undefined;
    throw error;
  }
  throw new CallError("unavailable", "the Raft leader ended its stream of changes");
}
