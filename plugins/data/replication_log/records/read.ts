/** Reads the records of logs once, without a watch. */
import { recoveryMark } from "@mycnet/protocols/coordination";
import {
  type Coordination,
  type Host,
  shardsTable,
  type TableRange,
} from "../../../../core/mod.ts";
import { formatRecord } from "../../../shared/node/cluster_format.ts";
import { RecordWriter } from "./record_writer.ts";
import { LogRecords } from "./records.ts";

/**
 * Reads the records of all names, including those of dropped logs.
 * @param required names that get a view even if the range has no record of theirs.
 */
export async function readRecords(
  { host, coordination, signal }: { host: Host; coordination: Coordination; signal: AbortSignal },
  range: TableRange = {},
  required: readonly string[] = [],
): Promise<LogRecords[]> {
  const [view, marks, formats] = await Promise.all([
    coordination.read(shardsTable, { ...range, signal }),
    coordination.read(recoveryMark.table, { key: recoveryMark.key, signal }),
    coordination.read(formatRecord.table, { signal }),
  ]);
  const writer = new RecordWriter(host, coordination, signal);
  const byName = Map.groupBy(view.entries, ({ key }) => key.split("/")[0]);
  for (const name of required) byName.getOrInsert(name, []);
  return [...byName].map(([name, entries]) => {
    const records = new LogRecords(host, coordination, name, writer);
    records.apply({ kind: "view", revision: view.revision, entries });
    records.setRecovery(marks.entries[0]?.revision ?? 0);
    records.setFormat(formats.entries[0]);
    return records;
  }).sort((a, b) => a.name < b.name ? -1 : 1);
}
