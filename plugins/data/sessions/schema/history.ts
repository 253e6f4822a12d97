/**
 * The record, in the coordination store, of a type's accepted schemas. A host whose schema is
 * listed there starts without checking the stored states (deploy_check.ts).
 *
 * The record is beside those of the type's shards, so only its hosts write it and a drop deletes
 * it.
 */
import { encode } from "@mycnet/protocols/codec";
import { z } from "zod";
import { type Coordination, MycnetError, shardsTable } from "../../../../core/mod.ts";
import { tryDecode } from "../../../shared/encoding/decoding.ts";
import { formatRecord } from "../../../shared/node/cluster_format.ts";
import { dropKey } from "../../../shared/shards/log_generation.ts";

const maxSchemas = 32;

/** A schema, with the version of the states that it describes. */
export interface SchemaId {
  readonly stateVersion: number;
  readonly digest: string;
}

const recordSchema = z.lazy(() =>
  z.object({ schemas: z.array(z.object({ stateVersion: z.int(), digest: z.string() })) })
);

/** True if two hosts or records have the same schema and version. */
export function isSameSchema(a: Partial<SchemaId>, b: Partial<SchemaId>): boolean {
  return a.stateVersion === b.stateVersion && a.digest === b.digest;
}

/** Returns the accepted schemas, oldest first. @throws `no_quorum`; `unavailable` during a drop. */
export async function readHistory(
  engine: Coordination,
  type: string,
  signal: AbortSignal,
): Promise<{ schemas: SchemaId[]; revision: number }> {
  const { entries: [drop] } = await engine.read(shardsTable, { key: dropKey(type), signal });
  if (drop !== undefined && Object(tryDecode(drop.value)).phase !== undefined) {
    throw new MycnetError("unavailable", `a drop of "${type}" may still delete its schemas`);
  }
  const { entries: [entry] } = await engine.read(shardsTable, { key: keyOf(type), signal });
  const record = entry && recordSchema.safeParse(tryDecode(entry.value)).data;
  return { schemas: record?.schemas ?? [], revision: entry?.revision ?? 0 };
}

/** Adds a schema to the accepted ones. @throws `no_quorum`. */
export async function acceptSchema(
  engine: Coordination,
  type: string,
  schema: SchemaId,
  signal: AbortSignal,
): Promise<void> {
  const record = { table: shardsTable, key: keyOf(type) };
  for (;;) {
    const { schemas, revision } = await readHistory(engine, type, signal);
    if (schemas.some((it) => isSameSchema(it, schema))) return;
    // Every write to this table is conditional on the cluster's format, and every record in it
    // needs a `members` field.
    const { entries: [format] } = await engine.read(formatRecord.table, { signal });
    const value = encode({ schemas: [...schemas, schema].slice(-maxSchemas), members: [] });
    const { held } = await engine.commit({
      if: [{ ...record, revision }, { ...formatRecord, revision: format?.revision ?? 0 }],
      then: [{ ...record, value }],
    }, { signal });
    if (held) return;
  }
}

function keyOf(type: string): string {
  return `${type}/schemas`;
}
