/**
 * Presents a shard to its engine for the repair after an accepted loss. It translates stored rows
 * into the engine's keys, and expands each bundle into its members.
 */
import { sessionOfRow, viewRecord } from "@mycnet/protocols/sessions";
import { type DamagedRows, namesIn } from "../repair/damaged_rows.ts";
import { rowPrefix } from "../rows/row_keys.ts";
import { endOfPrefix, type RowRange } from "../rows/row_order.ts";
import { unnamedRows, unreadablePrefix } from "../store/mod.ts";
import { isBundle, unbundle } from "./bundles.ts";
import type { Bundling, DamagedShard, EngineShard } from "./engine.ts";

/** Returns the shard that an engine repairs. */
export function damagedShard(
  shard: EngineShard,
  bundling: Bundling | undefined,
  rows: DamagedRows,
  time: number,
): DamagedShard {
  const keysIn = (row: string): string[] => {
    const key = sessionOfRow(row)!;
    if (bundling === undefined || !isBundle(bundling, key)) return [key];
    const value = rows.read(row);
    if (value === undefined) return [];
    return unbundle(bundling, [key, viewRecord(value).state]).map(([member]) => member);
  };
  return {
    number: shard.number,
    time,
    hasUnnamedLosses: rows.read(unreadablePrefix + unnamedRows) !== undefined,
    scan: shard.scan,
    write: shard.write,
    get(key) {
      const value = shard.get(key);
      rows.readBytes += value?.length ?? 0;
      return value;
    },
    keys: (prefix) =>
      rows.keys(rangeOf(prefix)).flatMap(keysIn).map((it) => it.slice(prefix.length)),
    lostKeys: (prefix) =>
      rows.lostKeys(rangeOf(prefix)).flatMap(namesIn).map((it) => it.slice(prefix.length)),
    report: (text) => rows.report(text),
  };
}

/** Returns the rows of all keys with a prefix, which ends in an ASCII character. */
function rangeOf(prefix: string): RowRange {
  const start = rowPrefix(prefix);
  return { after: start, before: endOfPrefix(start) };
}
