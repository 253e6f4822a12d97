/** `mycnet restore`. */
import { MycnetError, type RestoredData, type RestoreReport } from "../../../core/mod.ts";
import { AdminClient, adminOptions, explainMissingRoute } from "../../admin_client.ts";
import { type Command, defineCommand } from "../../command.ts";
import { type Cell, exitCodes, type Output, printable } from "../../output.ts";
import { progressBar, showSummary } from "./display.ts";
import { chunksOf, sizeOf } from "./source.ts";
import { stalledMs, upload } from "./transfer.ts";

function namesOf(data: readonly RestoredData[]): string {
  return printable(
    data.map(({ kind, name }) => kind === "store" ? `the store ${name}` : name).join(", "),
  );
}

function showConsequences(
  out: Output,
  { leftAlone, warnings }: RestoreReport,
  label = "Left alone",
): void {
  if (leftAlone.length > 0) out.line(`${label}: ${namesOf(leftAlone)}.`);
  for (const warning of warnings) out.line(printable(warning));
}

/** Prints the report of a dry run, and returns the exit code. */
function showDryRun(out: Output, report: RestoreReport): number {
  const { checks = [], replaced = [], unavailable = [] } = report;
  const hasFailed = checks.some((it) => it.outcome === "failed");
  showSummary(out, "Checked", report);
  if (!out.json) {
    out.line();
    out.table(
      ["CHECK", "RESULT", "DETAIL"],
      checks.map(({ subject, outcome, detail }): Cell[] => [
        subject,
        outcome === "failed" ? ["red", outcome] : outcome,
        detail,
      ]),
    );
    out.line();
    const verb = hasFailed ? "If the checks passed, it would replace" : "Would replace";
    out.line(`${verb}: ${namesOf(replaced) || "nothing"}.`);
    showConsequences(out, report, "Would leave alone");
    const outcome = unavailable.length === 0
      ? "go ahead"
      : `leave these unavailable: ${printable(unavailable.join(", "))}`;
    out.note(`Nothing was changed. The restore would ${hasFailed ? "be refused" : outcome}.`);
  }
  return hasFailed || unavailable.length > 0 ? exitCodes.failed : exitCodes.ok;
}

export const restore: Command = defineCommand({
  summary: "Restore a backup into a running cluster of any size.",
  usage: [
    "restore <file> [--overwrite] [--paused] [--dry-run]",
    "restore <file> --type TYPE [--key KEY] [--overwrite] [--dry-run]",
    "restore <file> --lost [--lost-node ID] [--paused] [--dry-run]",
    "restore <file> --stores [--overwrite] [--dry-run]",
    "restore --unpause",
  ],
  details:
    "Start the programs that host the backup's session types first. The file and every host are\n" +
    "checked before anything changes. Calls wait until the restore has ended; if it is interrupted,\n" +
    "run it again, or restore another file. The file may be s3://bucket/name.backup, or - for\n" +
    "standard input.",
  options: {
    ...adminOptions,
    type: {
      type: "string",
      multiple: true,
      value: "TYPE",
      description: "Restore only this session type. May be repeated.",
    },
    key: { type: "string", value: "KEY", description: "With --type: restore only this session." },
    lost: { type: "boolean", description: "Restore only the types of which no copy is left." },
    "lost-node": {
      type: "string",
      multiple: true,
      value: "ID",
      description: "With --lost: this node is gone for good, with its copies. May be repeated.",
    },
    stores: { type: "boolean", description: "Restore only primary-tier stores and cron jobs." },
    overwrite: { type: "boolean", description: "Replace existing data." },
    paused: { type: "boolean", description: "Keep timers and cron jobs from firing." },
    "dry-run": { type: "boolean", description: "Only show the checks, and what would change." },
    unpause: { type: "boolean", description: "Let them fire again." },
  },
  async run(context) {
    const { out, signal, positionals: [file] } = context;
    const { type, key, lost, stores, overwrite, paused, unpause, "dry-run": dryRun } =
      context.options;
    const flags = { lost, stores, overwrite, paused, dryRun };
    const hasFlag = Object.values(flags).some(Boolean);
    const hasMore = type.length > 0 || hasFlag || (file ?? key) !== undefined;
    if (unpause ? hasMore : !file) {
      throw new MycnetError("usage", "restore: expected a file, or only --unpause");
    }
    if (key !== undefined && (type.length !== 1 || paused)) {
      throw new MycnetError("usage", "--key: needs exactly one --type, and no --paused");
    }
    const lostNodes = context.options["lost-node"];
    if (lostNodes.length > 0 && !lost) throw new MycnetError("usage", "--lost-node: needs --lost");
    const client = await AdminClient.open(context);
    if (unpause) {
      await client.call("POST /api/v1/backup/unpause", { limitMs: stalledMs })
        .catch(explainMissingRoute("mycnet restore"));
      if (out.json) out.value({ paused: false });
      else out.note("Timers, queues and cron jobs are running.");
      return exitCodes.ok;
    }
    const bar = progressBar(context, "Checking the file…");
    const types = type.length === 0 ? undefined : type;
    const options = { types, key, lostNodes, ...flags, signal, onProgress: bar.onProgress };
    const size = await sizeOf(context, file);
    const restored = await upload(client, chunksOf(context, file), options, size)
      .finally(bar[Symbol.dispose]);
    if (dryRun) return showDryRun(out, restored);
    const isUnused = lost && restored.types.length === 0;
    showSummary(out, isUnused ? "Restored nothing from" : "Restored", restored);
    if (!out.json) showConsequences(out, restored);
    if (paused) {
      out.note("Timers, queues and cron jobs are paused until `mycnet restore --unpause`.");
    }
    return restored.unavailable?.length ? exitCodes.failed : exitCodes.ok;
  },
});
