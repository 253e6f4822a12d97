/**
 * Marks a cluster whose Raft state has been restored from a backup, but whose data has not been yet.
 *
 * A type that is newer than that backup has no records, just as a new one has none. Created empty, it
 * would report every key as absent. So while this record exists, such a type counts as lost.
 */
import { encode } from "@mycnet/protocols/codec";
import { z } from "zod";
import type { Coordination, TableWrite } from "../../../core/mod.ts";
import { tryDecode } from "../encoding/decoding.ts";
import { backupsTable } from "./records.ts";

const record = { table: backupsTable, key: "rebuild" } as const;
/** Ends the rebuild of a cluster that has no data backup, so that its later types can start, in ms. */
const rebuildMs = 24 * 3600_000;

const schema = z.lazy(() =>
  z.union([z.object({ untilMs: z.number() }), z.object({ types: z.array(z.string()) })])
);

/** Returns the record for a Raft state that is restored at this time. */
export function startRebuild(wallMs: number): TableWrite & { readonly value: Uint8Array } {
  return { ...record, value: encode({ untilMs: wallMs + rebuildMs }) };
}

/** Returns the write that ends a rebuild, except for types whose data has yet to be restored. */
export function endRebuild(types: readonly string[]): TableWrite {
  return { ...record, value: types.length === 0 ? undefined : encode({ types }) };
}

/** Returns a test for the types that may have had data, although they have no records. */
export async function readRebuild(
  engine: Coordination,
  wallMs: number,
  signal: AbortSignal,
): Promise<(type: string) => boolean> {
  const { entries: [entry] } = await engine.read(record.table, { key: record.key, signal });
  const rebuild = entry && schema.safeParse(tryDecode(entry.value)).data;
  if (rebuild === undefined) return () => false;
  return (type) => "types" in rebuild ? rebuild.types.includes(type) : wallMs < rebuild.untilMs;
}
