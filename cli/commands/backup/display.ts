/** The progress bar and the summary of a backup or restore. */
import type { BackupSummary } from "../../../core/mod.ts";
import { timeJson } from "../../../plugins/shared/backup/json.ts";
import type { CommandContext } from "../../command.ts";
import { type Output, printable } from "../../output.ts";

const barWidth = 30;
const redrawMs = 100;

/** Returns a bar on standard error, which shows only on a terminal. Disposal erases it. */
export function progressBar(
  { io: { stderr }, out, runtime: { host } }: Pick<CommandContext, "io" | "out" | "runtime">,
  start: string,
  unit = "sessions",
): Disposable & { onProgress(done: number, total: number): void } {
  const draw = (text: string): void => {
    if (stderr.isTerminal && !out.json) stderr.write(`\r\x1b[K${text}`);
  };
  let drawnMs = -Infinity;
  draw(start);
  return {
    onProgress(done, total) {
      if (total === 0 || host.now() - drawnMs < redrawMs) return;
      drawnMs = host.now();
      const bar = "#".repeat(Math.floor(barWidth * done / total)).padEnd(barWidth, "-");
      draw(`[${bar}] ${Math.floor(100 * done / total)}%  ${done} ${unit}`);
    },
    [Symbol.dispose]: () => draw(""),
  };
}

/** Prints what a file holds, or what was restored of it. */
export function showSummary(out: Output, verb: string, summary: BackupSummary): void {
  if (out.json) return out.value(summary);
  const { cluster, takenAt, encrypted, types, stores, cronJobs, routingRules } = summary;
  const what = `the ${encrypted ? "encrypted " : ""}backup of "${cluster}"`;
  out.line(printable(`${verb} ${what} from ${timeJson(takenAt)} (id ${summary.id}).`));
  const rows = [
    ...types.map((it) => [it.kind ?? "sessions", it.name, `${it.sessions}`]),
    ...stores.map((it) => ["store", it.name, `${it.keys}`]),
    ...cronJobs > 0 ? [["cron jobs", "", `${cronJobs}`]] : [],
    ...routingRules > 0 ? [["routing rules", "", `${routingRules}`]] : [],
  ];
  if (rows.length > 0) out.table(["KIND", "NAME", "COUNT"], rows);
  showOmitted(out, summary.omittedTypes);
}

/** Names the retired types that a file lacks. */
export function showOmitted(out: Output, types: readonly string[] = []): void {
  for (const type of types) {
    out.note(printable(`The backup does not have "${type}", because no node hosted that type.`));
  }
}
