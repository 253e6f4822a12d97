/**
 * A host's note that a log has switched to a layout. With it, the host opens the right number of
 * shards before it has the records, and repeats a switch that a restore of the records has undone.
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

/** Returns the latest noted layout. A damaged note is left to the records. @throws `format_too_new`. */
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
