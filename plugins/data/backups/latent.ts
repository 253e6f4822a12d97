/** Restores latent stores and routing rules. They keep answering, so they are replaced in place. */
import { MycnetError, type Spores, type TableWrite } from "../../../core/mod.ts";
import type { RecordsBlock } from "../../shared/backup/blocks.ts";
import { lastingEntries, LatentTables } from "../../shared/stores/latent_tables.ts";
import type { Run } from "./run.ts";

/** The number of values that are signed in one turn of the event loop. */
const batchRecords = 60;

/** Returns the present keys of the blocks' stores. Bound values are no part of a backup. */
export async function latentKeys(
  { spores }: Run,
  blocks: readonly RecordsBlock[],
): Promise<TableWrite[]> {
  await spores.loaded;
  const tables = new Set(blocks.map((it) => it.table));
  return lastingEntries(spores).filter((it) => tables.has(it.table))
    .map(({ table, key }) => ({ table, key }));
}

/** Deletes the keys that the blocks lack, and writes the others. */
export async function replaceLatent(run: Run, blocks: readonly RecordsBlock[]): Promise<void> {
  const values = blocks.flatMap(({ table, records }) =>
    records.map(([key, value]) => ({ table, key, value: new Uint8Array(value) }))
  );
  const idOf = ({ table, key }: TableWrite) => JSON.stringify([table, key]);
  const kept = new Set(values.map(idOf));
  const writes = (await latentKeys(run, blocks)).filter((it) => !kept.has(idOf(it))).concat(values);
  const engine = new LatentTables(run.host, run.spores, false);
  while (writes.length > 0) {
    await engine.commit({ then: writes.splice(0, batchRecords) }, { signal: run.signal });
    await run.host.sleep(1, run.signal);
  }
}

/**
 * A dry run of {@linkcode replaceLatent}. The values of many writers may exceed this node's quota.
 * @throws `too_large`.
 */
export function checkLatentRoom(run: Run, blocks: readonly RecordsBlock[]): Promise<void> {
  const { loaded, now, table } = run.spores;
  const promised = new Map();
  const publishAll: Spores["publishAll"] = (drafts) => {
    if (!drafts.some((it) => table.roomRefusal(run.spores.sign("latent", it), promised))) return [];
    throw new MycnetError("too_large", "the backup's latent stores exceed one writer's quota", {
      remedy: "Nothing was changed. Raise maxRecords and maxBytes in plugins.spores on every node.",
    });
  };
  return replaceLatent({ ...run, spores: { loaded, now, table, publishAll } as Spores }, blocks);
}
