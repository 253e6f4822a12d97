/** The state versions of the sessions in a shard's part of an index. */
import { decode } from "@mycnet/protocols/codec";
import type { ReadRow } from "@mycnet/protocols/sessions";
import type { ShardIndex } from "./catalog.ts";
import { versionRow } from "./rows.ts";

/** Returns the highest state version that a session has had since an index was created. */
export function readNewestVersion(read: ReadRow, index: ShardIndex): number {
  const value = read(versionRow(index));
  return value === undefined ? 1 : decode(value) as number;
}

/** True if newer code has stored sessions under values that a version's code does not ask for. */
export function hasDiverged(index: ShardIndex, newest: number, stateVersion: number): boolean {
  if (newest <= stateVersion) return false;
  // Code that does not declare the index may have renamed its fields.
  if (newest > index.spec.stateVersion) return true;
  return index.convertedAt?.some((it) => it > stateVersion && it <= newest) ?? false;
}
