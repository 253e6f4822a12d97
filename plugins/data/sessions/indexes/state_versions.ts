/**
 * Tracks the highest state version in a shard's part of an index. During a deploy, newer code may
 * store values in a form that older code does not ask for. The older code's queries would miss
 * those sessions, so they are refused.
 */
import { decode } from "@mycnet/protocols/codec";
import type { ReadRow } from "@mycnet/protocols/sessions";
import type { ShardIndex } from "./catalog.ts";
import { versionRow } from "./rows.ts";

/** Returns the highest state version that a session has had since an index was created. */
export function readNewestVersion(read: ReadRow, index: ShardIndex): number {
  const value = read(versionRow(index));
  return value === undefined ? 1 : decode(value) as number;
}

/**
 * True if code of `stateVersion` could miss sessions that code up to version `newest` has stored.
 */
export function hasDiverged(index: ShardIndex, newest: number, stateVersion: number): boolean {
  if (newest <= stateVersion) return false;
  // Code that does not declare the index may have renamed its fields.
  if (newest > index.spec.stateVersion) return true;
  return index.convertedAt?.some((it) => it > stateVersion && it <= newest) ?? false;
}
