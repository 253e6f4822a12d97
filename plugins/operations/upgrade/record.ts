/** Reads and writes the record of the cluster's format. */
import type { Coordination } from "../../../core/mod.ts";
import { decodeFormat, encodeFormat, formatRecord } from "../../shared/node/cluster_format.ts";

interface RecordDependencies {
  readonly engine: Coordination;
  readonly signal: AbortSignal;
}

/** Returns the format, and its record's revision or 0. @throws `no_quorum`. */
export async function readFormat(
  { engine, signal }: RecordDependencies,
): Promise<{ format: number; revision: number }> {
  const { entries: [entry] } = await engine.read(formatRecord.table, { signal });
  return { format: decodeFormat(entry?.value), revision: entry?.revision ?? 0 };
}

/** Stores a format. Returns false if the record has changed since `revision`. @throws `no_quorum`. */
export async function writeFormat(
  { engine, signal }: RecordDependencies,
  format: number,
  revision: number,
): Promise<boolean> {
  const { held } = await engine.commit({
    if: [{ ...formatRecord, revision }],
    then: [{ ...formatRecord, value: encodeFormat(format) }],
  }, { signal });
  return held;
}
