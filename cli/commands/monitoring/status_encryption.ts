/** The rows of `mycnet status` about encryption at rest. */
import type { ResultOf } from "../../../plugins/catalog/admin_api.ts";
import { noKey } from "../../../plugins/shared/storage/sealing.ts";
import { printable } from "../../output.ts";

type Stats = ResultOf<"GET /api/v1/network/stats">;
type Report = ResultOf<"GET /api/v1/state-keys">;
type Row = [name: string, value: string];

const maxNamedFiles = 4;

/** Names the first few of the files that need a key. */
export function listData(neededBy: readonly string[]): string {
  const named = printable(neededBy.slice(0, maxNamedFiles).join(", "));
  const others = neededBy.length - maxNamedFiles;
  return others > 0 ? `${named} and ${others} more` : named;
}

/** @param report undefined if the node has not sent one. */
export function encryptionRows(
  stats: Pick<Stats, "encryptedAtRest" | "recordsEncrypted">,
  report: Report | undefined,
): Row[] {
  const rows: Row[] = [["on disk", summaryOf(stats, report)]];
  if (report === undefined) return rows;
  const keys = report.keys.filter((it) => it.id !== noKey);
  for (const key of keys) rows.push(["state key", `${printable(key.id)} ${useOf(key, report)}`]);
  if (!report.hasCaKey && keys.some((it) => it.id !== report.current)) {
    const advice = "an offline ca.key may need a former key: `mycnet state-key rewrite-ca <file>`";
    rows.push(["state key", advice]);
  }
  if (report.warning !== undefined) rows.push(["state key", printable(report.warning)]);
  return rows;
}

function summaryOf(
  { encryptedAtRest, recordsEncrypted }: Pick<Stats, "encryptedAtRest" | "recordsEncrypted">,
  report: Report | undefined,
): string {
  if (!encryptedAtRest) return "not encrypted; readable only by the file owner";
  const plaintext = [
    ...report?.keys.find((it) => it.id === noKey)?.neededBy ?? [],
    ...report?.unerased.map((it) => `the free space of ${it}`) ?? [],
  ];
  if (plaintext.length > 0) return `partly encrypted; not rewritten yet: ${listData(plaintext)}`;
  return recordsEncrypted
    ? "secrets, messages, sessions, Raft files and spores are encrypted"
    : "secrets, messages and sessions.db are encrypted; journals, Raft files and spores are not";
}

function useOf({ id, isConfigured, neededBy }: Report["keys"][number], report: Report): string {
  if (id === report.current) return "encrypts new data";
  if (neededBy.length === 0) return "is no longer needed by this node's data";
  return `is ${isConfigured ? "still" : "missing, and"} needed by ${listData(neededBy)}`;
}
