/**
 * Decides which records of transactions belong to a host.
 *
 * A shard whose caller has failed learns the outcome through such a record. Without it, the keys of
 * a confined host would stay locked for good.
 */
import { deciderOf, parseGlobalXid } from "@mycnet/protocols/transactions";
import { z } from "zod";
import { tryDecodeAs } from "../../../shared/encoding/decoding.ts";

const recordSchema = z.lazy(() =>
  z.object({ state: z.string(), xid: z.string(), participants: z.array(z.string()) })
);

/**
 * Returns the types whose hosts may replace or delete a record.
 * @param stored the record as it is, if it exists.
 * @param written the record that would take its place.
 */
export function recoveringTypes(
  stored: Uint8Array | undefined,
  written: Uint8Array | undefined,
): string[] {
  const bytes = stored ?? written;
  const record = bytes && tryDecodeAs(recordSchema, bytes);
  if (record === undefined) return [];
  const decider = deciderOf(parseGlobalXid(record.xid)?.history ?? "");
  const names = decider === undefined ? [] : [decider.name];
  // Any participant may ask for an outcome, but only the deciding shard may volunteer one.
  const isOutcome = record.state === "committed" || record.state === "aborted";
  if (stored !== undefined || !isOutcome) names.push(...record.participants);
  return names.flatMap((it) => /^session\/([^/]+)\/\d+$/.exec(it)?.[1] ?? []);
}
