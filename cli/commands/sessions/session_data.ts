/** The subcommands of `mycnet sessions` that list, show and delete the sessions of a type. */
import prettyBytes from "pretty-bytes";
import { MycnetError } from "../../../core/mod.ts";
import type { SessionPage, TimerJson } from "../../../plugins/shared/backup/json.ts";
import {
  AdminClient,
  adminOptions,
  type CallArguments,
  explainMissingRoute,
} from "../../admin_client.ts";
import type { CommandContext } from "../../command.ts";
import { confirm } from "../../confirm.ts";
import { type Cell, printable, printableJson } from "../../output.ts";
import type { JsonRoute, QueryOf, ResultOf } from "../../../plugins/catalog/admin_api.ts";

/** The options of these subcommands. */
export const dataOptions = {
  ...adminOptions,
  prefix: { type: "string", value: "P", description: "Only keys that start so." },
  after: {
    type: "string",
    value: "KEY",
    description: "With list, timers: keys after this one. With query: its cursor.",
  },
  limit: {
    type: "string",
    value: "N",
    description: "With list, timers, query, history: the most rows. Default: 1000; --json: all.",
  },
  states: { type: "boolean", description: "With list, query: also show the states." },
  "erase-history": {
    type: "boolean",
    description: "With delete, delete-many: also erase the history.",
  },
  yes: {
    type: "boolean",
    short: "y",
    description: "Confirm a deletion, a drop, an undo or a loss.",
  },
} as const;

type Context = CommandContext<typeof dataOptions>;
type Listed = SessionPage["sessions"][number];

const pageKeys = 10_000;
const defaultLimit = 1000;
const shownEvents = 10;
/** A search for timers reads all sessions. */
const limitMs = 5 * 60_000;

/** The subcommands, by name. */
export const dataCommands = { list, timers, count, get, retry, delete: remove, drop };

/** Calls a route of sessions. */
export async function ask<Name extends JsonRoute>(
  context: Context,
  name: Name,
  ...input: CallArguments<Name>
): Promise<ResultOf<Name>> {
  const client = await AdminClient.open(context);
  return await client.withTimeout(limitMs).call(name, ...input)
    .catch(explainMissingRoute(`mycnet sessions ${context.positionals[0]}`));
}

/** A key that could be mistaken for another is shown as a JSON string. */
export function showKey(key: string): string {
  return printable(key) === key && !/^["\s]|\s$/.test(key) ? key : printableJson(key);
}

/** Returns the value of `--limit`, or its default. */
export function limitOf(
  { out, options: { limit: text } }: CommandContext<
    { limit: { type: "string"; value: string; description: string } }
  >,
): number {
  if (text !== undefined && !/^[1-9]\d{0,14}$/.test(text)) {
    throw new MycnetError("usage", `--limit: expected a number above 0, not "${text}"`);
  }
  return Number(text ?? (out.json ? Infinity : defaultLimit));
}

/** Prints a listing page by page, as tables or as one JSON object for each session. */
async function printPages(
  context: Context,
  more: QueryOf<"GET /api/v1/sessions/:type/keys">,
  head: readonly string[],
  rowsOf: (session: Listed) => Cell[][],
): Promise<void> {
  const { io, out, options: { prefix = "" } } = context;
  let left = limitOf(context);
  let after: string | undefined = context.options.after ?? "";
  while (after !== undefined && left > 0 && !io.stdout.broken) {
    const limit = `${Math.min(left, pageKeys)}`;
    const { sessions, next }: SessionPage = await ask(context, "GET /api/v1/sessions/:type/keys", {
      params: { type: context.positionals[1] },
      query: { prefix, after, limit, ...more },
    });
    if (out.json) sessions.forEach((it) => out.value(it));
    else if (sessions.length === 0) out.note("None were found.");
    else out.table(head, sessions.flatMap(rowsOf));
    left -= sessions.length;
    after = next;
  }
  if (after !== undefined && left === 0) {
    out.note("There are more. Raise --limit, or pass the last key as --after.");
  }
}

function list(context: Context): Promise<void> {
  const { states } = context.options;
  const head = ["KEY", "SIZE", "LAST CHANGE", "TIMERS", ...states ? ["STATE"] : []];
  return printPages(context, { states: `${states}` }, head, (it) => [[
    showKey(it.key),
    prettyBytes(it.bytes),
    it.changedAt ?? "-",
    `${it.timers.length}`,
    ...states ? [printableJson(it.state)] : [],
  ]]);
}

const timerHead = ["TIMER", "METHOD", "DUE", "FAILURES"];

function timerRow({ name, method, dueAt = "-", failures, parked }: TimerJson): Cell[] {
  const due: Cell = parked ? ["red", "parked"] : dueAt;
  return [showKey(name), method, due, failures > 0 ? ["red", `${failures}`] : "0"];
}

function timers(context: Context): Promise<void> {
  const rowsOf = ({ key, timers }: Listed) => timers.map((it) => [showKey(key), ...timerRow(it)]);
  return printPages(context, { timers: "late" }, ["KEY", ...timerHead], rowsOf);
}

async function count(context: Context, type: string): Promise<void> {
  const { out } = context;
  const size = await ask(context, "GET /api/v1/sessions/:type/size", { params: { type } });
  const counted = size.isInternal ? "INTERNAL ROWS" : "SESSIONS";
  if (out.json) out.value(size);
  else out.table(["TYPE", counted, "SIZE"], [[type, `${size.count}`, prettyBytes(size.bytes)]]);
}

async function get(context: Context, type: string, key: string): Promise<void> {
  const { out } = context;
  const it = await ask(context, "GET /api/v1/sessions/:type/session", {
    params: { type },
    query: { key },
  });
  if (out.json) return out.value(it);
  const [size, owner] = [prettyBytes(it.bytes), `${it.owner} (shard ${it.shard})`];
  out.table(["TYPE", "KEY", "OWNER", "SIZE", "STATE VERSION", "LAST CHANGE"], [
    [type, showKey(key), owner, size, `${it.stateVersion}`, it.changedAt ?? "-"],
  ]);
  out.line(`\n${printableJson(it.state, 2)}`);
  if (it.timers.length > 0) {
    out.line();
    const rows = it.timers.map((it) => [...timerRow(it), printableJson(it.input)]);
    out.table([...timerHead, "INPUT"], rows);
  }
  if (it.events.length === 0) return;
  out.line();
  const last = it.events.slice(-shownEvents);
  out.table(["EVENT", "VALUE"], last.map((it) => [`${it.sequence}`, printableJson(it.value)]));
}

async function retry(context: Context, type: string, key: string): Promise<void> {
  const { out } = context;
  const { timers } = await ask(context, "POST /api/v1/sessions/:type/session/retry", {
    params: { type },
    query: { key },
  });
  if (timers.length === 0) {
    const message = `the session ${printableJson(key)} of "${type}" has no parked timer`;
    throw new MycnetError("not_found", message, {
      remedy: `\`mycnet sessions timers ${type}\` lists them.`,
    });
  }
  if (out.json) out.value({ type, key, timers });
  else out.note(`These timers run again: ${timers.map(showKey).join(", ")}.`);
}

/** Deletes something, once the user has confirmed it. */
export async function deleteConfirmed(
  context: Context,
  what: string,
  remove: () => Promise<unknown>,
): Promise<void> {
  const { out, positionals: [, type, key] } = context;
  await confirm(context, `Delete ${what} for good`);
  await remove();
  if (out.json) out.value({ type, key, deleted: true });
  else out.note(printable(`Deleted ${what}.`));
}

function remove(context: Context, type: string, key: string): Promise<void> {
  const parts = context.options["erase-history"]
    ? "timers, events and history"
    : "timers and events";
  const what = `the session ${printableJson(key)} of "${type}" with its ${parts}`;
  const query = { key, eraseHistory: context.options["erase-history"] };
  return deleteConfirmed(
    context,
    what,
    () => ask(context, "DELETE /api/v1/sessions/:type/session", { params: { type }, query }),
  );
}

function drop(context: Context, type: string): Promise<void> {
  const what = `"${type}" with all its sessions on every node`;
  return deleteConfirmed(
    context,
    what,
    () => ask(context, "DELETE /api/v1/sessions/:type", { params: { type } }),
  );
}
