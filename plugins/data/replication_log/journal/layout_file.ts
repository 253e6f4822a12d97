/**
 * A file in which a host notes that resharding has switched a log to a new layout (its number of
 * shards, and whether it is partitioned).
 *
 * The coordination store has the same fact. The file lets the host open the right shards before
 * that store answers, and repeat the switch if a restore of the store has undone it.
 */
import { encode } from "@mycnet/protocols/codec";
import { z } from "zod";
import type { Store } from "../../../../core/mod.ts";
import type { ShardLayout } from "../../../shared/shards/layout.ts";
import { checkFormat, formatVersions } from "../../../shared/storage/formats.ts";
import { layoutSchema } from "../records/generations.ts";
import { parseRecord } from "../records/parse.ts";
import { journalFiles, journalName } from "./files.ts";

const fileSchema = z.lazy(() => layoutSchema.unwrap().extend({ version: z.int() }));

/** Durably notes a log's layout. The file is deleted with the journal of its generation. */
export function writeLayout(store: Store, log: string, layout: ShardLayout): Promise<void> {
  const version = formatVersions["shard layout"];
  return store.write(layoutFile(log, layout.generation), encode({ version, ...layout }));
}

/**
 * Returns the latest noted layout, or undefined if its file is damaged. @throws `format_too_new`.
 */
export async function readLayout(store: Store, log: string): Promise<ShardLayout | undefined> {
  const files = (await journalFiles(store))
    .filter((it) => it.name === layoutFile(log, it.generation))
    .sort((a, b) => b.generation - a.generation);
  if (files.length === 0) return undefined;
  const stored = parseRecord(fileSchema, await store.read(files[0].name));
  if (stored === undefined) return undefined;
  const { version, ...layout } = stored;
  checkFormat("shard layout", store.locate(files[0].name), version);
  return layout;
}

function layoutFile(log: string, generation: number): string {
  return `${journalName(log, generation, true)}.layout`;
}
