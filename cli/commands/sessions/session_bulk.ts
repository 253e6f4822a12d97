/** The subcommands of `mycnet sessions` that export, import and delete many sessions. */
import { Buffer } from "node:buffer";
import { resolve } from "node:path";
import { MycnetError, type SessionBulkReport, type TextLine, textOf } from "../../../core/mod.ts";
import type { WriteOutcome } from "../../../plugins/data/sessions/bulk/requests.ts";
import { BulkTally } from "../../../plugins/data/sessions/bulk/tally.ts";
import { eachPage } from "../../../plugins/shared/shards/paging.ts";
import type { CommandContext } from "../../command.ts";
import { confirm } from "../../confirm.ts";
import { printable, printableJson } from "../../output.ts";
import { countOf } from "../jobs/bulk_change.ts";
import { syntaxProblem } from "./import_json_syntax.ts";
import { type Repeat, SeenKeys } from "./import_repeats.ts";
import { type ImportSource, maxLineBytes, openSource, sourceOptions } from "./import_source.ts";
import { parseCondition, whereOf } from "./index_conditions.ts";
import { ask, showKey } from "./session_data.ts";
import { migrationOptions } from "./session_migration.ts";
import { Steps } from "./steps.ts";

/** The options of these subcommands. */
export const bulkOptions = {
  ...migrationOptions,
  ...sourceOptions,
  overwrite: { type: "boolean", description: "With import: replace the sessions that exist." },
} as const;

type Context = CommandContext<typeof bulkOptions>;
type Outcome = Exclude<WriteOutcome, "conflict">;
type ImportLine = TextLine & { readonly repeat?: Repeat };

/** A request has at most so many lines, and ends with the one that passes this length. */
const batchLines = 4096;
const batchLength = 1024 * 1024;
/** An ISO date in JSON that is neither marked as one nor a timer's. */
const plainDate = /(?<!"(?:\$date|dueAt)": ?)"\d{4}-\d\d-\d\d/;
const dateHint = 'write a date as {"$date": "2026-01-31T09:30:00Z"}';

/** The subcommands, by name. */
export const bulkCommands = {
  "export": exportSessions,
  "import": importSessions,
  "delete-many": deleteMany,
};

async function exportSessions(context: Context, type: string): Promise<void> {
  const { io: { stdout }, out, options: { prefix } } = context;
  const steps = new Steps(context);
  const pages = eachPage((after) =>
    steps.run(() =>
      ask(context, "GET /api/v1/sessions/:type/export", {
        params: { type },
        query: { prefix, after },
      })
    )
  );
  let count = 0;
  for await (const { lines } of pages) {
    stdout.write(lines.map((it) => `${printableJson(it)}\n`).join(""));
    if (stdout.broken) {
      throw new MycnetError("unavailable", "standard output did not take the whole export", {
        remedy: "Check the disk or the program that it goes to.",
      });
    }
    count += lines.length;
    steps.showProgress(countOf(count, "sessions"));
  }
  if (!out.json) out.note(`Exported ${countOf(count, "sessions")}.`);
}

async function importSessions(context: Context, type: string, file: string): Promise<void> {
  const { "dry-run": dryRun, overwrite } = context.options;
  const params = { type };
  const source = await openSource({
    type,
    file,
    chunks: chunksOf(context, file),
    options: context.options,
    readSchema: () => ask(context, "GET /api/v1/sessions/:type/state-schema", { params }),
  });
  const { unit, unknownFields } = source;
  const query = {
    id: startOperation(context),
    dryRun,
    overwrite,
    unknownFields,
  };
  const steps = new Steps(context);
  const tally = new BulkTally();
  // The last line of an export wins if it may overwrite.
  const keeps = overwrite && unknownFields === "report" ? "last" : "first";
  await forEachReadingAhead(batchesOf(withRepeats(source, keeps)), async (batch) => {
    const body = { lines: batch.map((it) => "text" in it ? it.text : "") };
    const answer = await steps.run(() =>
      ask(context, "POST /api/v1/sessions/:type/import", { params, query, body })
    );
    for (const [at, line] of batch.entries()) {
      const outcome = outcomeOfLine(line, answer.outcomes[at], dryRun);
      tally.add(`${unit} ${line.number}`, outcome);
      if (outcome !== "changed" || line.repeat?.isSameState !== false) continue;
      context.out.note(
        `Line ${line.number} replaces line ${line.repeat.earlier}, which has the same key.`,
      );
    }
    for (const [name, count] of Object.entries(answer.unknownFields ?? {})) {
      tally.addUnknownField(name, count);
    }
    steps.showProgress(countOf(batch.at(-1)!.number, `${unit}s`));
  });
  finish(context, dryRun ? "to import" : "imported", tally.report(query.id));
}

/** Marks each line that repeats a key. Unless the last is kept, another state is a problem. */
export async function* withRepeats(
  { lines, unit }: Pick<ImportSource, "lines" | "unit">,
  keeps: "first" | "last",
): AsyncGenerator<ImportLine> {
  const seen = new SeenKeys(keeps);
  for await (const line of lines) {
    const { number } = line;
    const repeat = "text" in line ? seen.add(number, line.text) : undefined;
    if (repeat === undefined) yield line;
    else if (repeat.isSameState || keeps === "last") yield { ...line, repeat };
    else yield { number, problem: `${unit} ${repeat.earlier} has the same key with another state` };
  }
}

/** Handles one item at a time, and reads the next one meanwhile. */
async function forEachReadingAhead<T>(
  items: AsyncIterable<T>,
  handle: (item: T) => Promise<void>,
): Promise<void> {
  let handled: Promise<void> | undefined;
  try {
    for await (const item of items) {
      await handled;
      handled = handle(item);
      handled.catch(() => {}); // It is awaited once the next item has been read.
    }
  } finally {
    await handled;
  }
}

/** Adds what only the file shows to a shard's outcome. */
export function outcomeOfLine(line: ImportLine, outcome: Outcome, dryRun = false): Outcome {
  if ("problem" in line) return { reason: line.problem };
  if (typeof outcome !== "string") {
    const problem = syntaxProblem(line.text);
    if (problem !== undefined) return { reason: problem };
    // Schemas of different libraries have only their messages in common.
    const needsHint = /\bdate\b/i.test(outcome.reason) && plainDate.test(line.text);
    return needsHint ? { reason: `${outcome.reason}; ${dateHint}` } : outcome;
  }
  if (!dryRun || line.repeat === undefined) return outcome;
  // The shard has not stored the earlier line.
  return line.repeat.isSameState ? "unchanged" : "changed";
}

async function* chunksOf({ io }: Context, file: string): AsyncGenerator<Uint8Array> {
  try {
    yield* file === "-" ? io.stdin : (await Deno.open(resolve(io.cwd, file))).readable;
  } catch (cause) {
    throw new MycnetError("usage", `${file} cannot be read: ${textOf(cause)}`, { cause });
  }
}

async function* batchesOf(lines: AsyncIterable<ImportLine>): AsyncGenerator<ImportLine[]> {
  let batch: ImportLine[] = [];
  let length = 0;
  for await (const line of lines) {
    const bytes = "text" in line ? Buffer.byteLength(line.text) : 0;
    if (bytes > maxLineBytes) {
      batch.push({ number: line.number, problem: `it is longer than ${maxLineBytes} bytes` });
    } else {
      batch.push(line);
      length += bytes;
    }
    if (batch.length < batchLines && length < batchLength) continue;
    yield batch;
    batch = [];
    length = 0;
  }
  if (batch.length > 0) yield batch;
}

async function deleteMany(context: Context, type: string, index?: string): Promise<void> {
  const { prefix, yes, "dry-run": dryRun } = context.options;
  // An empty prefix is more often an unset variable than a wish to delete everything.
  if (prefix === "" || (prefix ?? index) === undefined) {
    throw new MycnetError(
      "usage",
      "sessions delete-many: expected a --prefix that is not empty, or an index",
      {
        remedy: "`mycnet sessions drop` deletes a whole type.",
      },
    );
  }
  const counted = yes || dryRun ? undefined : await deletePages(context, "count", true);
  if (counted !== undefined) {
    await confirm(context, `Delete ${countOf(counted.report.changed, "sessions")} of ${type}`);
  }
  const id = startOperation(context);
  const { report } = await deletePages(context, id, dryRun, counted?.lastChange);
  finish(context, dryRun ? "to delete" : "deleted", report);
  const left = (counted?.report.changed ?? 0) - report.changed;
  if (left > 0) {
    context.out.note(`Left ${countOf(left, "sessions")} alone, which changed after the count.`);
  }
}

/** @param confirmed the `lastChange` of a count. */
async function deletePages(
  context: Context,
  id: string,
  dryRun: boolean,
  confirmed?: number,
): Promise<{ report: SessionBulkReport; lastChange: number | undefined }> {
  const [, type, index, ...conditions] = context.positionals;
  const { prefix = "", "erase-history": eraseHistory } = context.options;
  const where = index && whereOf(conditions.map(parseCondition));
  const steps = new Steps(context);
  const pages = eachPage((after) => {
    const query = { id, dryRun, prefix, index, where, eraseHistory, lastChange: confirmed, after };
    return steps.run(() =>
      ask(context, "POST /api/v1/sessions/:type/delete-many", { params: { type }, query })
    );
  });
  const tally = new BulkTally();
  let lastChange: number | undefined;
  for await (const page of pages) {
    tally.addAll(page);
    if (page.lastChange !== undefined) lastChange = Math.max(page.lastChange, lastChange ?? 0);
    steps.showProgress(countOf(tally.report(id).changed, "sessions"));
  }
  return { report: tally.report(id), lastChange };
}

/** Returns a new id, and shows it first, so that an interrupted operation can be undone too. */
function startOperation({ out, options, runtime }: Context): string {
  const id = runtime.host.id();
  if (!out.json && !options["dry-run"]) out.note(`Starting the operation with the id ${id}.`);
  return id;
}

/** @throws `conflict` if any session has failed. */
function finish({ out, options }: Context, verb: string, report: SessionBulkReport): void {
  const { changed, unchanged, failed, failures, unknownFields = {} } = report;
  const dryRun = options["dry-run"];
  if (out.json) out.value({ dryRun, ...report });
  else {
    for (const { key, reason } of failures) out.line(`${showKey(key)}: ${printable(reason)}`);
    for (const [name, count] of Object.entries(unknownFields)) {
      const sessions = countOf(count, "sessions");
      out.line(
        `The schema has no field ${printableJson(name)}. It is kept, unused, in ${sessions}.`,
      );
    }
    out.line(
      `${
        dryRun ? "Dry run" : "Done"
      }: ${changed} ${verb}, ${unchanged} unchanged, ${failed} failed.`,
    );
  }
  if (failed === 0) return;
  throw new MycnetError("conflict", `${countOf(failed, "sessions")} failed`, {
    remedy: "Correct those, and run the command again.",
  });
}
