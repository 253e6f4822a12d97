/** The subcommands of `mycnet sessions` that show and undo changes, and manage their consumers. */
import { MycnetError, type UndoReport } from "../../../core/mod.ts";
import type { ResultOf } from "../../../plugins/admin_api.ts";
import { runUndo, type UndoStep } from "../../../plugins/shared/views/undo_views.ts";
import type { CommandContext } from "../../command.ts";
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
} as const;

type Context = CommandContext<typeof historyOptions>;
type Page = ResultOf<"GET /api/v1/sessions/:type/session/history">;

const pageEntries = 256;
const shownCharacters = 200;

interface HistoryCommand {
  readonly options: readonly string[];
  /** Describes the argument after the type. */
  readonly operand?: string;
  run(context: Context, type: string, operand: string): Promise<void>;
}

/** The subcommands, by name. */
export const historyCommands: Readonly<Record<string, HistoryCommand>> = {
  "history": { options: ["limit"], operand: "a key", run: history },
  "undo": { options: ["yes", "dry-run"], operand: "an id", run: undo },
  "revert": { options: ["to", "before"], operand: "a key", run: revert },
  "consumers": { options: [], run: consumers },
  "drop-consumer": { options: ["yes"], operand: "a consumer", run: dropConsumer },
  "drop-history": { options: ["yes"], run: dropHistory },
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
  const { out, options } = context;
  const dryRun = options["dry-run"] || !options.yes;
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
    if (report.mayBeIncomplete) {
      out.line("Earlier changes with this id may have expired. Those cannot be undone.");
    }
  }
  if (!options.yes && !options["dry-run"]) {
    throw new MycnetError("usage", "confirmation required; nothing was changed", {
      remedy: "To proceed, add --yes.",
    });
  }
  if (report.failed === 0) return;
  throw new MycnetError(
    "conflict",
    `the earlier states of ${report.failed} sessions were refused`,
    {
      remedy: "Remove the named causes, and run the command again.",
    },
  );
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
  const { id } = await ask(context, "POST /api/v1/sessions/:type/session/revert", {
    params: { type },
    query,
  });
  if (out.json) out.value({ type, key, id });
  else out.note(`Reverted ${showKey(key)} (id ${id}).`);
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
  out.note(`Changes are kept for ${formatTimeSpan(status.retentionMs)}.`);
}

function dropConsumer(context: Context, type: string, name: string): Promise<void> {
  const remove = () =>
    ask(context, "DELETE /api/v1/sessions/:type/consumer", { params: { type }, query: { name } });
  return deleteConfirmed(context, `the positions of the consumer "${name}"`, remove);
}

function dropHistory(context: Context, type: string): Promise<void> {
  const remove = () => ask(context, "DELETE /api/v1/sessions/:type/history", { params: { type } });
  return deleteConfirmed(context, `the history of "${type}"`, remove);
}
