/** The subcommands of `mycnet sessions` that show and undo changes, and manage their consumers. */
import prettyBytes from "pretty-bytes";
import { MycnetError, type UndoReport } from "../../../core/mod.ts";
import type { ResultOf } from "../../../plugins/catalog/admin_api.ts";
import { runUndo, type UndoStep } from "../../../plugins/shared/views/undo_views.ts";
import type { CommandContext } from "../../command.ts";
import { confirm } from "../../confirm.ts";
import { type Cell, type Output, printable, printableJson } from "../../output.ts";
import { formatTimeSpan } from "../../time_span.ts";
import { ask, deleteConfirmed, limitOf, showKey } from "./session_data.ts";
import { migrationOptions } from "./session_migration.ts";
import { Steps } from "./steps.ts";

/** The options of these subcommands. */
export const historyOptions = {
  ...migrationOptions,
  to: {
    type: "string",
    value: "POSITION",
    description: "With revert: the state after this entry.",
  },
  before: {
    type: "string",
    value: "POSITION",
    description: "With revert: the state before this entry.",
  },
  keep: {
    type: "string",
    value: "DURATION",
    description: "With trim-history: how much of the history stays, such as 1d.",
  },
} as const;

type Context = CommandContext<typeof historyOptions>;
type Page = ResultOf<"GET /api/v1/sessions/:type/session/history">;

const pageEntries = 256;
const shownCharacters = 200;
const unknownAdvice = "unknown, because release 6 has not recorded them. Set them again.";

/** The subcommands, by name. */
export const historyCommands = {
  history,
  undo,
  revert,
  consumers,
  "drop-consumer": dropConsumer,
  "trim-history": trimHistory,
  "drop-history": dropHistory,
};

async function history(context: Context, type: string, key: string): Promise<void> {
  const { io, out } = context;
  let left = limitOf(context);
  let below: number | undefined;
  do {
    const query = { key, below, limit: Math.min(left, pageEntries) };
    const page: Page = await ask(context, "GET /api/v1/sessions/:type/session/history", {
      params: { type },
      query,
    });
    if (out.json) page.entries.forEach((it) => out.value(it));
    else if (page.entries.length === 0) out.note("No change is recorded.");
    else page.entries.forEach((it) => showEntry(out, it));
    left -= page.entries.length;
    below = page.next;
  } while (below !== undefined && left > 0 && !io.stdout.broken);
  if (below !== undefined && left === 0) out.note("There are more. Raise --limit.");
}

function showEntry(
  out: Output,
  { position, time, cause, fields, erases }: Page["entries"][number],
): void {
  const parts = [
    cause.kind,
    cause.name,
    cause.by && `by ${cause.by}`,
    cause.id && `(id ${cause.id})`,
  ];
  out.line(
    out.style("bold", printable(`${position}  ${time}  ${parts.filter(Boolean).join(" ")}`)),
  );
  for (const { path, before, after } of fields) {
    out.line(`  ${printable(path || "state")}: ${brief(before)} -> ${brief(after)}`);
  }
  if (erases) out.line("  The earlier history was erased.");
}

function brief(value: unknown): string {
  const text = value === undefined ? "none" : printableJson(value);
  return text.length <= shownCharacters ? text : `${text.slice(0, shownCharacters)}...`;
}

async function undo(context: Context, type: string, id: string): Promise<void> {
  const { yes, "dry-run": dryRun } = context.options;
  if (!yes && !dryRun) {
    await runAndShowUndo(context, type, id, true);
    await confirm(context, "Undo these changes");
  }
  const { failed } = await runAndShowUndo(context, type, id, dryRun);
  if (failed === 0) return;
  throw new MycnetError("conflict", `${failed} sessions could not be undone`, {
    remedy: "Remove the named causes, and run the command again.",
  });
}

async function runAndShowUndo(
  context: Context,
  type: string,
  id: string,
  dryRun: boolean,
): Promise<UndoReport> {
  const { out } = context;
  const summaryOf = ({ undone, unchanged, skipped, failed }: UndoReport): string =>
    `${undone} ${dryRun ? "to undo" : "undone"}, ${unchanged} unchanged, ` +
    `${skipped} changed since, ${failed} failed`;
  const steps = new Steps(context);
  const step = (after: string): Promise<UndoStep> =>
    steps.run(() =>
      ask(context, "POST /api/v1/sessions/:type/undo", {
        params: { type },
        query: { id, after, dryRun },
      })
    );
  const report = await runUndo(id, step, (it) => steps.showProgress(summaryOf(it)));
  const left = [
    ...report.skippedKeys.map((key) => [showKey(key), "it has changed since"]),
    ...report.failures.map((it) => [showKey(it.key), it.reason]),
  ];
  if (out.json) out.value({ type, dryRun, ...report });
  else {
    if (left.length > 0) out.table(["LEFT ALONE", "REASON"], left);
    out.line(
      dryRun ? `Dry run: ${summaryOf(report)}.` : `Done: ${summaryOf(report)} (id ${report.id}).`,
    );
    showTimers(out, report, dryRun);
    if (report.mayBeIncomplete) {
      out.line("Earlier changes with this id may have expired. Those cannot be undone.");
    }
  }

  return report;
}

function showTimers(out: Output, report: UndoReport, dryRun: boolean): void {
  const { restoredTimers, overdueTimers, unknownTimers } = report;
  if (restoredTimers > 0) {
    const title = dryRun ? "Timers to restore" : "Timers restored";
    out.line(`${title}: ${restoredTimers}. Overdue, and so run at once: ${overdueTimers}.`);
  }
  if (unknownTimers > 0) out.line(`The timers of ${unknownTimers} sessions are ${unknownAdvice}`);
}

async function revert(context: Context, type: string, key: string): Promise<void> {
  const { out, options: { to, before } } = context;
  const position = to ?? before;
  if (position === undefined || (to !== undefined && before !== undefined)) {
    throw new MycnetError("usage", "sessions revert: expected either --to or --before", {
      remedy: "`mycnet sessions history` shows each entry's position first.",
    });
  }
  const query = { key, position, before: before !== undefined };
  const { id, unknownTimers } = await ask(context, "POST /api/v1/sessions/:type/session/revert", {
    params: { type },
    query,
  });
  if (out.json) return out.value({ type, key, id, unknownTimers });
  out.note(`Reverted ${showKey(key)} (id ${id}).`);
  if (unknownTimers) out.note(`Its timers are ${unknownAdvice}`);
}

async function consumers(context: Context, type: string): Promise<void> {
  const { out } = context;
  const status = await ask(context, "GET /api/v1/sessions/:type/history", { params: { type } });
  if (out.json) return out.value(status);
  if (status.retentionMs === 0) return out.note("The type keeps no history.");
  const rows = status.consumers.map((
    it,
  ): Cell[] => [it.name, it.node, it.state, formatTimeSpan(it.lagMs), ["red", it.failure ?? ""]]);
  if (rows.length > 0) out.table(["CONSUMER", "NODE", "STATE", "LAG", "FAILURE"], rows);
  else out.note("There are no consumers.");
  const size = status.bytes === undefined ? "" : `, in about ${prettyBytes(status.bytes)} a copy`;
  out.note(`Changes are kept for ${formatTimeSpan(status.retentionMs)}${size}.`);
}

function dropConsumer(context: Context, type: string, name: string): Promise<void> {
  const remove = () =>
    ask(context, "DELETE /api/v1/sessions/:type/consumer", { params: { type }, query: { name } });
  return deleteConfirmed(context, `the positions of the consumer "${name}"`, remove);
}

async function trimHistory(context: Context, type: string): Promise<void> {
  const { keep, yes, "dry-run": dryRun } = context.options;
  if (keep === undefined) {
    throw new MycnetError("usage", "sessions trim-history: expected --keep", {
      remedy: "Say how much of the history stays, such as --keep 1d. With 0s, nothing does.",
    });
  }
  if (!yes && !dryRun) {
    await trimAndShow(context, type, keep, true);
    await confirm(context, "The deleted changes can no longer be read or undone. Delete them");
  }
  await trimAndShow(context, type, keep, dryRun);
}

async function trimAndShow(
  context: Context,
  type: string,
  keep: string,
  dryRun: boolean,
): Promise<void> {
  const { out } = context;
  const trim = await ask(context, "POST /api/v1/sessions/:type/history/trim", {
    params: { type },
    query: { keep, dryRun },
  });
  if (out.json) out.value({ type, dryRun, ...trim });
  else {
    const size = `about ${prettyBytes(trim.bytes)} of each copy`;
    out.line(dryRun ? `Dry run: ${size} would be deleted.` : `Deleting ${size} in the background.`);
    for (const name of trim.consumers) {
      out.line(printable(`The consumer "${name}" is behind, so it starts again with a listing.`));
    }
  }
}

function dropHistory(context: Context, type: string): Promise<void> {
  const remove = () => ask(context, "DELETE /api/v1/sessions/:type/history", { params: { type } });
  return deleteConfirmed(context, `the history of "${type}"`, remove);
}
