/** The stored reports about failed nodes, and their assembly into records. No I/O happens here. */
import { encode } from "@mycnet/protocols/codec";
import { z } from "zod";
import {
  boundedInt,
  type FailoverMove,
  type FailoverRecord,
  type HeldKind,
  stringUpTo,
  type TableEntry,
} from "../../../core/mod.ts";
import { formatVersions } from "../../shared/storage/formats.ts";
import { tryDecodeAs } from "../../shared/encoding/decoding.ts";
import { maxMoves, maxReports, maxText } from "./limits.ts";

/** The coordination table. Each key is `<failed node>/<reporter>/<detection time>`. */
export const reportsTable = "mycnet.failovers";
/** Detections that are further apart than this, in ms, belong to different failures. */
const sameFailureMs = 30_000;

/** All kinds of work, in the order in which records list them. */
export const heldKinds = [
  "calls",
  "sessions",
  "shards",
  "transactions",
  "locks",
  "leaderships",
  "regions",
  "jobs",
] as const satisfies readonly HeldKind[];

const text = stringUpTo(maxText);
const time = z.number().min(0).max(Date.UTC(9999, 0));
const count = boundedInt(0);
const reportSchema = z.object({
  version: z.literal(formatVersions["failover report"]),
  node: text,
  /** The failed node's generation, or 0 if the reporter had no link to it. */
  generation: z.number(),
  reporter: text,
  detectedAt: time,
  reason: text,
  lastAt: time,
  held: z.partialRecord(z.enum(heldKinds), count),
  moves: z.array(z.object({ kind: z.enum(heldKinds), name: text, to: text, count, at: time }))
    .max(maxMoves),
});

/** What one node saw of one failure. */
export type Report = Omit<z.infer<typeof reportSchema>, "version">;

/** A report with its place in the table. */
export interface StoredReport extends Report {
  readonly key: string;
  readonly created: number;
}

/** The reports about one failure, in the order in which they were first written. */
export type ReportGroup = readonly StoredReport[];

/** Returns a report's key in the table. */
export function keyOf({ node, reporter, detectedAt }: Report): string {
  return `${node}/${reporter}/${detectedAt}`;
}

/** Returns a report's stored form. */
export function encodeReport(report: Report): Uint8Array {
  return encode({ version: formatVersions["failover report"], ...report });
}

/** Skips other data and newer versions: any node may write to the table. */
function decodeReport({ key, value, created }: TableEntry): StoredReport[] {
  const report = tryDecodeAs(reportSchema, value);
  return report === undefined ? [] : [{ ...report, key, created }];
}

/** Groups a table's entries, given oldest first, by failure. */
export function groupReports(entries: readonly TableEntry[]): ReportGroup[] {
  const groups: StoredReport[][] = [];
  for (const report of entries.flatMap(decodeReport)) {
    const group = groupFor(groups, report);
    if (group === undefined) groups.push([report]);
    else group.push(report);
  }
  return groups;
}

/** Returns the group that a report which is not stored yet would join. */
export function groupFor<T extends ReportGroup>(
  groups: readonly T[],
  report: Report,
): T | undefined {
  const distance = ([first]: T) => Math.abs(first.detectedAt - report.detectedAt);
  const fits = ({ node, reporter, generation }: Report) =>
    node === report.node && reporter !== report.reporter &&
    (generation === 0 || report.generation === 0 || generation === report.generation);
  return groups.filter((it) => distance(it) <= sameFailureMs && it.every(fits))
    .sort((a, b) => distance(a) - distance(b))[0];
}

/** Assembles the record of one failure. */
export function recordOf(group: ReportGroup): FailoverRecord {
  const { node, detectedAt, reason } = group.reduce((a, b) => b.detectedAt < a.detectedAt ? b : a);
  const held: Partial<Record<HeldKind, number>> = {};
  for (const kind of heldKinds) {
    const total = group.reduce((sum, it) => sum + (it.held[kind] ?? 0), 0);
    if (total > 0) held[kind] = total;
  }
  const after = (at: number) => Math.max(0, Math.round(at - detectedAt));
  const moves = group.flatMap((it) => it.moves)
    .map(({ at, ...move }): FailoverMove => ({ ...move, tookMs: after(at) }))
    .sort((a, b) => a.tookMs - b.tookMs);
  const tookMs = after(Math.max(...group.map((it) => it.lastAt)));
  return { id: group[0].created, node, detectedAt, reason, tookMs, held, moves };
}

/** Returns the keys to delete before one more report is added: whole records, oldest first. */
export function surplusKeys(entries: readonly TableEntry[]): string[] {
  const groups = groupReports(entries);
  const keys = new Set<string>();
  for (const { key } of entries) {
    if (entries.length - keys.size < maxReports) break;
    const group = groups.find((it) => it.some((report) => report.key === key));
    for (const it of group ?? [{ key }]) keys.add(it.key);
  }
  return [...keys];
}
