/** The subcommands of `mycnet sessions` that show, query, check, rebuild and drop indexes. */
import prettyBytes from "pretty-bytes";
import { codeOf, indexLimits, MycnetError } from "../../../core/mod.ts";
import type { ClusterLog } from "../../../plugins/shared/views/failover_views.ts";
import type {
  IndexCheckView,
  IndexFault,
  IndexPageView,
  IndexView,
} from "../../../plugins/shared/views/index_views.ts";
import type { AdminClient } from "../../admin_client.ts";
import type { CommandContext } from "../../command.ts";
import { confirm } from "../../confirm.ts";
import { type Cell, type Output, printable, printableJson, type Style } from "../../output.ts";
import { type Condition, parseCondition, typeHint, whereOf } from "./index_conditions.ts";
import { ask, dataOptions, limitOf, showKey } from "./session_data.ts";

/** The options of these subcommands. */
export const indexOptions = {
  ...dataOptions,
  order: { type: "string", value: "O", description: "With query: asc (the default) or desc." },
  count: { type: "boolean", description: "With query: only count the sessions." },
  partition: { type: "string", value: "P", description: "With query: only this partition." },
} as const;

type Context = CommandContext<typeof indexOptions>;

/** The subcommands, by name. */
export const indexCommands = {
  "indexes": describe,
  query,
  "check-index": check,
  "rebuild-index": rebuild,
  "drop-index": drop,
};

/** How long an overview waits for the indexes of all types, in ms. */
const overviewMs = 2000;
const overviewRequests = 8;
/** A check counts all faults, and lists this many. */
const listedFaults = 1000;

const stateStyles: Record<IndexView["state"], Style> = {
  ready: "green",
  building: "yellow",
  dropping: "yellow",
  blocked: "red",
};

/**
 * Reads the indexes of some types for an overview, which has to work without them. It leaves out a
 * type whose shards are down or slow, and all types for a token that may only read.
 */
export async function readAvailableIndexes(
  { out, runtime: { host }, signal }: Context,
  client: AdminClient,
  logs: readonly ClusterLog[],
): Promise<Map<string, readonly IndexView[]>> {
  const untilMs = host.now() + overviewMs;
  const found = new Map<string, readonly IndexView[]>();
  let isLate = false;
  const waiting = logs
    .filter((it) => it.isSessionType && it.shards.every((it) => it.problem === undefined))
    .values();
  const readRest = async (): Promise<void> => {
    for (const { name } of waiting) {
      const leftMs = untilMs - host.now();
      isLate ||= leftMs <= 0;
      if (isLate) return;
      const view = await client.call("GET /api/v1/sessions/:type/indexes", {
        params: { type: name },
        limitMs: leftMs,
      }).catch((error) => {
        isLate ||= codeOf(error) === "timeout";
        return undefined;
      });
      signal.throwIfAborted();
      if (view !== undefined) found.set(name, view.indexes);
    }
  };
  await Promise.all(Array.from({ length: overviewRequests }, readRest));
  if (isLate && !out.json) {
    out.note(
      "Indexes are left out for a slow type. `mycnet sessions indexes <type>` waits longer.",
    );
  }
  return found;
}

function progressOf({ readyShards, shards, sessionsRead, state }: IndexView): string {
  const ready = `${readyShards}/${shards} shards`;
  return state === "ready" ? ready : `${ready}, ${sessionsRead} sessions read`;
}

/** Prints a table of the indexes of one type. */
export function showIndexes(out: Output, indexes: readonly IndexView[]): void {
  out.table(
    ["INDEX", "ON", "ORDER BY", "UNIQUE", "DECLARED", "STATE", "PROGRESS"],
    indexes.map((it): Cell[] => [
      it.name,
      it.on.join(", ") || "-",
      it.orderBy ?? "-",
      it.duplicates.length > 0 ? ["red", "has duplicates"] : it.unique ? "yes" : "no",
      it.isDeclared ? "yes" : ["yellow", "no"],
      [stateStyles[it.state], it.state],
      progressOf(it),
    ]),
  );
}

/** Prints a line for each index that does not answer queries or has duplicates. */
export function showUnready(out: Output, type: string, indexes: readonly IndexView[]): void {
  for (const index of indexes) {
    if (index.state === "ready" && index.duplicates.length === 0) continue;
    const state = index.state === "ready"
      ? "has duplicates"
      : `is ${index.state} (${progressOf(index)})`;
    const advice = `See \`mycnet sessions indexes ${type}\`.`;
    out.line(printable(`The index "${index.name}" of "${type}" ${state}. ${advice}`));
  }
}

function showFaults(out: Output, faults: readonly IndexFault[]): void {
  out.table(["KEY", "PROBLEM"], faults.map((it) => [showKey(it.key), it.reason]));
}

function explain(out: Output, type: string, index: IndexView): void {
  const { name, state, reason, remedy, problems, duplicates, isDeclared } = index;
  const paragraph = (text: string): void => out.line(`\n${printable(text)}`);
  if (reason !== undefined) paragraph(`"${name}" is ${state}: ${reason}.`);
  if (problems.length > 0) {
    paragraph(`To unblock "${name}", correct these problems or delete the sessions:`);
    showFaults(out, problems);
  } else if (remedy !== undefined) paragraph(remedy);
  if (duplicates.length > 0) {
    paragraph(`"${name}" has duplicates. Change or delete all sessions but one of each line:`);
    for (const keys of duplicates) out.line(`  ${keys.map((it) => printableJson(it)).join(", ")}`);
  }
  if (!isDeclared && state !== "dropping") {
    const command = `mycnet sessions drop-index ${type} ${name} --yes`;
    const order = index.orderBy === undefined ? "" : `, ordered by ${index.orderBy}`;
    const definition = `"${name}"${index.unique ? ", unique" : ""} on [${index.on.join(", ")}]`;
    paragraph(`No running host declares ${definition}${order}. It is kept until \`${command}\`.`);
  }
}

async function describe(context: Context, type: string): Promise<void> {
  const { out } = context;
  const view = await ask(context, "GET /api/v1/sessions/:type/indexes", { params: { type } });
  if (out.json) return out.value(view);
  if (view.indexes.length === 0) return out.note(printable(`"${type}" has no indexes.`));
  showIndexes(out, view.indexes);
  for (const index of view.indexes) explain(out, type, index);
}

async function query(context: Context, _type: string, index: string): Promise<void> {
  const conditions = context.positionals.slice(3).map(parseCondition);
  const print = context.options.count ? printCount : printMatches;
  const found = await print(context, index, whereOf(conditions));
  if (found === 0) explainNoMatch(context, conditions);
}

function explainNoMatch({ out, options }: Context, conditions: readonly Condition[]): void {
  if (!out.json && !options.count) out.note("None were found.");
  if (options.after !== undefined) return;
  for (const hint of conditions.flatMap((it) => typeHint(it) ?? [])) out.note(hint);
}

/** Returns the number of sessions that match. */
async function printCount(context: Context, index: string, where: string): Promise<number> {
  const { out, options } = context;
  const stray = (["after", "limit", "states", "order"] as const)
    .find((it) => (options[it] ?? false) !== false);
  if (stray !== undefined) {
    throw new MycnetError("usage", `--${stray}: does not apply with --count`);
  }
  const { count } = await ask(context, "GET /api/v1/sessions/:type/indexes/:index/count", {
    params: { type: context.positionals[1], index },
    query: { where, partition: options.partition },
  });
  out.value(out.json ? { count } : count);
  return count;
}

/** Prints page by page, as tables or as one JSON object for each session. Returns their number. */
async function printMatches(context: Context, index: string, where: string): Promise<number> {
  const { io, out, options: { order = "asc", states, partition } } = context;
  if (order !== "asc" && order !== "desc") {
    throw new MycnetError("usage", `--order: expected asc or desc, not ${printableJson(order)}`);
  }
  const most = limitOf(context);
  let after = context.options.after;
  let found = 0;
  do {
    const limit = `${Math.min(most - found, indexLimits.pageItems)}`;
    const page = await ask(context, "GET /api/v1/sessions/:type/indexes/:index/sessions", {
      params: { type: context.positionals[1], index },
      query: { where, partition, order, limit, states, after },
    });
    showPage(context, page);
    found += page.sessions.length;
    after = page.next;
  } while (after !== undefined && found < most && !io.stdout.broken);
  if (after !== undefined && found >= most) {
    out.note(printable(`There are more. Raise --limit, or continue with --after ${after}`));
  }
  return found;
}

function showPage({ out, options: { states } }: Context, { sessions }: IndexPageView): void {
  if (out.json) return sessions.forEach((it) => out.value(it));
  if (sessions.length === 0) return;
  out.table(
    ["KEY", "SIZE", "LAST CHANGE", ...states ? ["STATE"] : []],
    sessions.map((it) => [
      showKey(it.key),
      prettyBytes(it.bytes),
      it.changedAt ?? "-",
      ...states ? [printableJson(it.state)] : [],
    ]),
  );
}

interface CheckTotals {
  sessions: number;
  entries: number;
  /** The number of all faults, and of those that are duplicates. */
  faultCount: number;
  duplicateCount: number;
  readonly faults: IndexFault[];
}

async function runCheck(context: Context, index: string): Promise<CheckTotals> {
  const { out } = context;
  const total: CheckTotals = {
    sessions: 0,
    entries: 0,
    faultCount: 0,
    duplicateCount: 0,
    faults: [],
  };
  let after: string | undefined = "";
  while (after !== undefined) {
    const step: IndexCheckView = await ask(
      context,
      "GET /api/v1/sessions/:type/indexes/:index/check",
      { params: { type: context.positionals[1], index }, query: { after } },
    );
    total.sessions += step.sessions;
    total.entries += step.entries;
    total.faultCount += step.faults.length;
    total.duplicateCount += step.faults.filter((it) => it.isDuplicate).length;
    total.faults.push(...step.faults.slice(0, listedFaults - total.faults.length));
    after = step.next;
    if (after !== undefined && !out.json) out.note(`Checking: ${summaryOf(total)} so far.`);
  }
  return total;
}

function summaryOf({ sessions, entries, faultCount }: CheckTotals): string {
  return `${sessions} sessions, ${entries} entries, ${faultCount} faults`;
}

async function check(context: Context, type: string, index: string): Promise<void> {
  const { out } = context;
  const total = await runCheck(context, index);
  const { faults, faultCount, duplicateCount } = total;
  if (out.json) out.value({ type, index, ...total });
  else {
    if (faults.length > 0) showFaults(out, faults);
    if (faultCount > faults.length) out.note(`Only the first ${faults.length} faults are listed.`);
    out.line(`Checked: ${summaryOf(total)}.`);
  }
  if (faultCount === 0) return await checkNotBlocked(context, type, index);
  const remedies = [
    faultCount > duplicateCount && `Run \`mycnet sessions rebuild-index ${type} ${index}\`.`,
    duplicateCount > 0 && "Change or delete the sessions that have the same unique value.",
  ];
  throw new MycnetError("conflict", `the index "${index}" of "${type}" has faults`, {
    remedy: remedies.filter(Boolean).join(" "),
  });
}

/** A blocked index may agree with the sessions, and still answers no query. */
async function checkNotBlocked(context: Context, type: string, index: string): Promise<void> {
  const { indexes } = await ask(context, "GET /api/v1/sessions/:type/indexes", {
    params: { type },
  });
  const blocked = indexes.find((it) => it.name === index && it.state === "blocked");
  if (blocked === undefined) return;
  throw new MycnetError("conflict", `the index "${index}" of "${type}" is blocked`, {
    remedy: `\`mycnet sessions indexes ${type}\` says why, and what to do.`,
  });
}

async function rebuild(context: Context, type: string, index: string): Promise<void> {
  const { out } = context;
  await ask(context, "POST /api/v1/sessions/:type/indexes/:index/rebuild", {
    params: { type, index },
  });
  if (out.json) return out.value({ type, index, rebuilding: true });
  out.note(printable(`Started to rebuild the index "${index}" of "${type}".`));
  out.note(printable(`Its queries wait until \`mycnet sessions indexes ${type}\` shows it ready.`));
}

async function drop(context: Context, type: string, index: string): Promise<void> {
  const { out } = context;
  const what = `the definitions of the index "${index}" of "${type}" that no running host declares`;
  await confirm(context, `The sessions stay. Drop ${what}`);
  await ask(context, "DELETE /api/v1/sessions/:type/indexes/:index", { params: { type, index } });
  if (out.json) out.value({ type, index, dropped: true });
  else out.note(printable(`Dropped ${what}.`));
}
