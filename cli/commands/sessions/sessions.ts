/** `mycnet sessions`: the shards of session types and other replication logs. */
import { didYouMean, MycnetError, type ShardStatus } from "../../../core/mod.ts";
import type { ClusterLog, ClusterSessions } from "../../../plugins/shared/views/failover_views.ts";
import type { IndexView } from "../../../plugins/shared/views/index_views.ts";
import { AdminClient } from "../../admin_client.ts";
import { type Command, type CommandContext, defineCommand } from "../../command.ts";
import { confirm } from "../../confirm.ts";
import { type Cell, exitCodes, type Output, printable, printableJson } from "../../output.ts";
import { bulkCommands, bulkOptions } from "./session_bulk.ts";
import { consumerCommands, consumerOptions } from "./session_consumers.ts";
import { dataCommands } from "./session_data.ts";
import { historyCommands, historyOptions } from "./session_history.ts";
import {
  indexCommands,
  indexOptions,
  readAvailableIndexes,
  showIndexes,
  showUnready,
} from "./session_indexes.ts";
import { awaitLosses, readLosses, showLosses } from "./session_losses.ts";
import { migrate, migrationOptions } from "./session_migration.ts";
import { describeLayout } from "../../../plugins/shared/shards/layout.ts";
import { reshardCommands, reshardOptions } from "./session_reshard.ts";

const options = {
  ...indexOptions,
  ...migrationOptions,
  ...historyOptions,
  ...consumerOptions,
  ...bulkOptions,
  ...reshardOptions,
  shard: {
    type: "string",
    value: "N",
    description: "With accept-loss or losses: only this shard.",
  },
} as const;

type Subcommand = (
  context: CommandContext<typeof options>,
  type: string,
  operand: string,
) => Promise<void>;

const subcommands: Readonly<Record<string, Subcommand>> = {
  ...dataCommands,
  ...indexCommands,
  ...historyCommands,
  ...consumerCommands,
  ...bulkCommands,
  ...reshardCommands,
  "accept-loss": acceptLoss,
  "losses": listLosses,
  migrate,
};

function lagOf(shards: readonly ShardStatus[]): string {
  const lags = shards.flatMap((it) => it.copies.flatMap(({ lag }) => lag ?? []));
  return lags.length === 0 ? "-" : `${Math.max(...lags)}`;
}

function showAll(out: Output, logs: readonly ClusterLog[]): void {
  out.table(
    ["NAME", "DURABILITY", "SHARDS", "UNAVAILABLE", "MAX LAG", "IN MEMORY", "OWNERS"],
    logs.map(
      ({ name, durability, partitioned, shards, isSessionType, sessionsInMemory }): Cell[] => {
        const unavailable = shards.filter((it) => it.problem !== undefined).length;
        const owners = Map.groupBy(shards.flatMap((it) => it.copies.slice(0, 1)), (it) => it.node);
        return [
          name,
          durability,
          `${shards.length}${partitioned ? ", partitioned" : ""}`,
          unavailable > 0 ? ["red", `${unavailable}`] : "0",
          lagOf(shards),
          isSessionType ? `${sessionsInMemory}` : "-",
          [...owners].map(([node, { length }]) => `${node}: ${length}`).sort().join(", "),
        ];
      },
    ),
  );
}

function showShards(out: Output, shards: readonly ShardStatus[]): void {
  out.table(
    ["SHARD", "EPOCH", "OWNER", "BACKUPS", "LAG", "PROBLEM"],
    shards.map((it): Cell[] => {
      const [owner = "-", ...backups] = it.copies.map(({ node, role }) =>
        role === "primary" || role === "backup" ? node : `${node} (${role})`
      );
      const problem: Cell = it.problem === undefined ? "" : ["red", it.problem];
      return [`${it.shard}`, `${it.epoch}`, owner, backups.join(", ") || "-", lagOf([it]), problem];
    }),
  );
}

function showOne(out: Output, log: ClusterLog, indexes: readonly IndexView[] = []): void {
  showAll(out, [log]);
  out.line();
  if (indexes.length > 0) {
    showIndexes(out, indexes);
    showUnready(out, log.name, indexes);
    out.line();
  }
  showShards(out, log.shards);
  if (log.hotKeys.length === 0) return;
  out.line();
  out.table(
    ["HOT KEY", "CALLS/S", "OWNER"],
    log.hotKeys.map((it) => [printableJson(it.key), it.callsPerSecond.toFixed(1), it.node]),
  );
}

function find({ logs }: ClusterSessions, name: string): ClusterLog {
  const found = logs.find((it) => it.name === name);
  if (found !== undefined) return found;
  const hint = didYouMean(name, logs.map((it) => it.name));
  throw new MycnetError("not_found", `no session type or log is named "${name}"${hint}`, {
    remedy: Object.hasOwn(subcommands, name)
      ? `Name the type: \`mycnet sessions ${name} <type>\`.`
      : "`mycnet sessions` lists the names.",
  });
}

/** Shows the shards that may be given up. */
function showLostShards(out: Output, log: ClusterLog, only: number | undefined): void {
  const asked = log.shards.filter((it) => only === undefined || it.shard === only);
  if (asked.length === 0) {
    const message = `"${log.name}" has no shard ${only}; it has 0 to ${log.shards.length - 1}`;
    throw new MycnetError("not_found", message, { remedy: "Choose one of those." });
  }
  // Only a shard's running copy can report that it has too few others.
  const shards = asked.filter((it) =>
    it.problem !== undefined && !it.problem.includes("minCopies")
  );
  if (out.json) out.value({ name: log.name, shards });
  else if (shards.length === 0) {
    out.line("No shard has lost all its copies, so none would be given up.");
  } else {
    showShards(out, shards);
    out.line();
    out.line("Each of these shards that has no in-sync copy on a running node will be given up.");
    out.line("It restarts from the most recent older copy, or empty if there is none.");
    out.line("Acknowledged changes will be lost permanently, even if its nodes return later.");
    out.line("To lose nothing, start those nodes instead.");
  }
}

function shardOption(
  { options: { shard: text } }: CommandContext<typeof options>,
): number | undefined {
  if (text !== undefined && !/^\d{1,9}$/.test(text)) {
    throw new MycnetError("usage", `--shard: expected a shard number, not "${text}"`);
  }
  return text === undefined ? undefined : Number(text);
}

async function listLosses(context: CommandContext<typeof options>, name: string): Promise<void> {
  const { out } = context;
  const shard = shardOption(context);
  const all = await readLosses(await AdminClient.open(context), name, shard);
  const losses = all.filter((it) => it.state !== "none");
  if (out.json) out.value({ name, losses });
  else if (losses.length === 0) out.note("No shard has a report of a loss.");
  else showLosses(out, name, losses);
}

async function acceptLoss(context: CommandContext<typeof options>, name: string): Promise<void> {
  const { out, options: { yes } } = context;
  const shard = shardOption(context);
  const client = await AdminClient.open(context);
  if (!yes) {
    showLostShards(out, find(await client.call("GET /api/v1/cluster/sessions"), name), shard);
    await confirm(context, "Give up these shards");
  }
  const { shards } = await client.call("POST /api/v1/shards/accept-loss", {
    body: {
      name,
      shard,
    },
  });
  if (shards.length === 0) {
    if (out.json) out.value({ name, shards });
    else out.note("Nothing was given up: no shard has lost all its copies.");
    return;
  }
  if (!out.json) {
    out.note(`Accepted the loss of these shards of "${name}": ${printable(shards.join(", "))}.`);
  }
  const losses = await awaitLosses(context.runtime.host, client, name, shards);
  if (out.json) out.value({ name, shards, losses });
  else showLosses(out, name, losses);
}

async function overview(context: CommandContext<typeof options>, name?: string): Promise<void> {
  const { out } = context;
  const client = await AdminClient.open(context);
  const view = await client.call("GET /api/v1/cluster/sessions");
  const { silent } = view;
  const logs = name === undefined ? view.logs : [find(view, name)];
  const indexes = await readAvailableIndexes(context, client, logs);
  if (out.json) {
    const described = logs.map((it) => ({ ...it, indexes: indexes.get(it.name) }));
    out.value(name === undefined ? { ...view, logs: described } : { ...described[0], silent });
    return;
  }
  if (name !== undefined) showOne(out, logs[0], indexes.get(name));
  else if (logs.length === 0) out.line("There are no session types. Create one with node.host().");
  else {
    showAll(out, logs);
    for (const it of logs) showUnready(out, it.name, indexes.get(it.name) ?? []);
  }
  for (const { name, resharding } of logs) {
    if (resharding === undefined) continue;
    const { node, ...to } = resharding;
    out.note(printable(`"${node}" is resharding "${name}" to ${describeLayout(to)}.`));
  }
  for (const advice of new Set(logs.flatMap((it) => it.advice ?? []))) out.note(printable(advice));
  for (const { node, reason } of silent) out.note(printable(`No data from ${node}: ${reason}`));
}

export const sessions: Command = defineCommand({
  summary: "Show session types and their shards, and list, change or undo sessions.",
  usage: [
    "sessions",
    "sessions <type>",
    "sessions list <type> [--prefix P] [--after KEY] [--limit N] [--states]",
    "sessions count <type>",
    "sessions timers <type> [--prefix P] [--after KEY] [--limit N]",
    "sessions get <type> <key>",
    "sessions retry <type> <key>",
    "sessions delete <type> <key> [--erase-history] --yes",
    "sessions delete-many <type> [<index> field=value ...] [--prefix P] [--erase-history] [--dry-run] [--yes]",
    "sessions export <type> [--prefix P]",
    "sessions import <type> <file> [--key COLUMN] [--overwrite] [--dry-run] [--rename COLUMN=FIELD] " +
    "[--skip COLUMN] [--time-zone ZONE] [--decimal MARK] [--date-format FORMAT] " +
    "[--encoding NAME] [--format FORMAT] [--null TEXT] [--source-type TYPE]",
    "sessions history <type> <key> [--limit N]",
    "sessions undo <type> <id> [--dry-run] --yes",
    "sessions revert <type> <key> --to POSITION",
    "sessions revert <type> <key> --before POSITION",
    "sessions consumers <type>",
    "sessions set-aside <type> <consumer> [--add KEY]",
    "sessions retry-consumer <type> <consumer>",
    "sessions drop-consumer <type> <name> --yes",
    "sessions trim-history <type> --keep DURATION [--dry-run] --yes",
    "sessions drop-history <type> --yes",
    "sessions drop <type> --yes",
    "sessions migrate <type> [--dry-run]",
    "sessions reshard <type> [--shards N] [--partitioned | --unpartitioned] [--drop-history] [--dry-run]",
    "sessions reshard <type> --cancel",
    "sessions indexes <type>",
    "sessions query <type> <index> [field=value ...] [--states] [--order desc] [--count] " +
    "[--after CURSOR] [--limit N] [--partition P]",
    "sessions check-index <type> <index>",
    "sessions rebuild-index <type> <index>",
    "sessions drop-index <type> <index> --yes",
    "sessions accept-loss <type> [--shard N] --yes",
    "sessions losses <type> [--shard N]",
  ],
  details:
    "Other replication logs are listed too. Lag is the number of entries that a copy is behind its owner.\n" +
    "`timers` lists the timers that are due, failing or parked, and `retry` runs a session's parked ones again.\n" +
    "`export` prints JSON Lines, and `import` reads them without running a handler. The file - is standard input.\n" +
    "`import` also reads `backup export`, and with --key the rows of CSV, JSON Lines or a JSON array.\n" +
    "`undo` takes back a bulk operation or request by the id that `history` shows. `revert` sets one session back.\n" +
    "`drop` deletes a type that no node hosts any more.\n" +
    "`migrate` stores all states in the hosts' stateVersion, which older code cannot read, and counts each version.\n" +
    "`reshard` copies a type into new shards while its calls wait. Ctrl-C cancels it until it has switched.\n" +
    "`query` takes a value for each field of the index, and bounds of its ordered field such as rank:gte=3\n" +
    "(gt, gte, lt, lte). A value is a number (30), bigint (30n), date (2026-01-31, 2026-01-31T09:30:00Z), true,\n" +
    "false or null. Anything else is a string, and so is text in double quotes: zip='\"30\"'.\n" +
    "`check-index` compares an index with the sessions, and fails if it finds faults.\n" +
    "`accept-loss` restarts shards whose in-sync copies are all gone, which loses acknowledged changes.\n" +
    "Without --yes, it only shows the affected shards. `losses` shows again what it has named as lost.",
  options,
  async run(context) {
    const [name, type, operand] = context.positionals;
    // A single argument is a type, even if a subcommand has its name.
    if (type === undefined) await overview(context, name);
    else await subcommands[name](context, type, operand);
    return exitCodes.ok;
  },
});
