/** Reads a whole backup, and counts its contents. */
import type { BackupSummary } from "../../../core/mod.ts";
import { cronTable } from "../coordination/cron_records.ts";
import { routingTable } from "../stores/tables.ts";
import type { HeaderBlock } from "./blocks.ts";
import { countItems, kindOf } from "./contents.ts";
import type { FileBlock } from "./file.ts";

/** @param see is called with each block. @throws as `readBlocks`. */
export async function summarize(
  blocks: AsyncIterable<FileBlock>,
  see?: (block: FileBlock["block"]) => void,
): Promise<BackupSummary> {
  let first!: Omit<FileBlock, "block"> & HeaderBlock;
  const [sessions, records] = [new Map<string, number>(), new Map<string, number>()];
  const add = (counts: Map<string, number>, name: string, count: number) =>
    counts.set(name, (counts.get(name) ?? 0) + count);
  for await (const { block, ...file } of blocks) {
    if (block.kind === "header") first = { ...file, ...block };
    else if (block.kind === "sessions") {
      add(sessions, block.type, countItems(kindOf(block.type, first.engines), block.sessions));
    } else add(records, block.table, block.records.length);
    see?.(block);
  }
  const { id, encrypted, cluster, release, takenAt, types, omittedTypes } = first;
  return {
    id,
    cluster,
    release,
    takenAt,
    encrypted,
    types: types.map((name) => {
      const kind = kindOf(name, first.engines);
      return { name, sessions: sessions.get(name) ?? 0, ...kind && { kind } };
    }),
    ...omittedTypes && { omittedTypes },
    stores: [...records].filter(([it]) => it !== cronTable && it !== routingTable)
      .map(([table, keys]) => ({ name: table.slice("store/".length), keys })),
    cronJobs: records.get(cronTable) ?? 0,
    routingRules: records.get(routingTable) ?? 0,
  };
}
