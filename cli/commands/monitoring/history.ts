/** `mycnet events` and `mycnet logs`: print past and live entries of all nodes, one a line. */
import {
  type ClusterEvent,
  didYouMean,
  type LogLine,
  MycnetError,
  printableStack,
  requestIdHeader,
  requestIdPattern,
} from "../../../core/mod.ts";
import type { NodeEvent } from "../../../core/node/events.ts";
import { AdminClient, adminOptions } from "../../admin_client.ts";
import { type Command, type CommandContext, defineCommand, exitCodes } from "../../command.ts";
import { Bookmarks, following } from "../../following.ts";
import { logLevels } from "../../logging.ts";
import { oneOf } from "../../one_of.ts";
import { printable, type Style } from "../../output.ts";
import { missingPlugin } from "../../../plugins/operations/admin/missing_plugin.ts";
import type { QueryOf } from "../../../plugins/catalog/admin_api.ts";

const historyOptions = {
  follow: { type: "boolean", short: "f", description: "Keep printing new entries until Ctrl-C." },
  tail: { type: "string", value: "N", description: "How many past entries to show. Default: 50." },
  ...adminOptions,
} as const;

type Context = CommandContext<typeof historyOptions>;

/** The requests for one kind of entry. */
interface Source<T> {
  /** True if it starts after a given entry, so that `--tail` does not apply. */
  readonly isResumed?: boolean;
  /** The only node whose entries are wanted. */
  readonly target: string | undefined;
  /** Returns at least the last `tail` entries. */
  past(client: AdminClient, tail: number): Promise<readonly T[]>;
  follow(client: AdminClient): Promise<AsyncIterable<T>>;
}

const levelStyles: Readonly<Record<string, Style>> = { debug: "dim", warn: "yellow", error: "red" };

/** The most past entries that the endpoint returns. */
const maxTail = 2000;

/** Written as keys, so that the compiler reports a node event type that is missing here. */
const eventTypes = Object.keys(
  {
    call_retried: 0,
    config_changed: 0,
    failover: 0,
    history_contested: 0,
    lagged: 0,
    link_down: 0,
    link_refused: 0,
    link_up: 0,
    memory_alone: 0,
    memory_backed: 0,
    memory_given_up: 0,
    memory_taken_over: 0,
    node_degraded: 0,
    node_failed: 0,
    node_healthy: 0,
    node_joined: 0,
    node_left: 0,
    node_recovered: 0,
    node_started: 0,
    node_suspected: 0,
    node_unhealthy: 0,
    operator_action: 0,
    partition_detected: 0,
    partition_healed: 0,
    spore_refused: 0,
    spores_caught_up: 0,
  } satisfies Record<NodeEvent["type"] | "node_started" | "config_changed" | "operator_action", 0>,
);

function eventSource(after: string | undefined, target: string | undefined): Source<ClusterEvent> {
  const route = "GET /api/v1/cluster/events";
  // All are requested, because the command filters them.
  const query: QueryOf<typeof route> = { tail: maxTail, after };
  return {
    isResumed: Boolean(after),
    target,
    past: async (client) => (await client.call(route, { query })).events,
    follow: (client) => client.follow(route, { query: { ...query, follow: true } }),
  };
}

function logSource(
  filter: QueryOf<"GET /api/v1/cluster/logs"> & { node: string | undefined },
): Source<LogLine> {
  const route = "GET /api/v1/cluster/logs";
  return {
    target: filter.node,
    past: async (client, tail) => (await client.call(route, { query: { ...filter, tail } })).lines,
    follow: (client) => client.follow(route, { query: { ...filter, tail: maxTail, follow: true } }),
  };
}

/** Names the nodes whose entries are missing because they do not run `views`. */
async function noteOmittedNodes(
  { out }: Context,
  client: AdminClient,
  target: string | undefined,
): Promise<void> {
  // The entries are worth printing without the note.
  const { nodes = [] } = await client.call("GET /api/v1/cluster").catch(() => ({ nodes: [] }));
  const ids = nodes.filter((it) => it.lacksViews && it.id === (target ?? it.id)).map((it) => it.id);
  if (ids.length === 0) return;
  const { message, remedy } = missingPlugin(ids, "views");
  out.note(`Some entries are missing: ${printable(message)}. ${remedy}`);
}

/** Yields the last `--tail` matching entries, and with `--follow` every later one. */
async function* read<T extends { readonly at: number }>(
  context: Context,
  source: Source<T>,
  whose: (item: T) => string,
  isWanted: (item: T) => boolean = () => true,
): AsyncGenerator<T> {
  const { out, options: { follow, tail = "50" } } = context;
  if (!/^\d+$/.test(tail) || Number(tail) > maxTail) {
    throw new MycnetError("usage", `--tail: expected a number from 0 to ${maxTail}`);
  }
  const client = await AdminClient.open(context);
  const past = await source.past(client, follow ? maxTail : Number(tail));
  const wanted = past.filter(isWanted);
  yield* source.isResumed ? wanted : wanted.slice(Math.max(0, wanted.length - Number(tail)));
  await noteOmittedNodes(context, client, source.target);
  if (!follow || context.io.stdout.broken) return;

  const marks = new Bookmarks();
  for (const item of past) marks.isNew(whose(item), item.at);
  marks.rewind();
  const items = following(context, source.follow, {
    lost(notice) {
      out.note(notice);
      marks.rewind();
    },
    back: () =>
      out.note("Reconnected. Entries that nodes have discarded in the meantime are missing."),
  });
  for await (const item of items) {
    if (marks.isNew(whose(item), item.at) && isWanted(item)) yield item;
    if (context.io.stdout.broken) return; // The reader has exited, as with `| head`.
  }
}

function print(
  { out }: Context,
  at: number,
  node: string,
  style: Style,
  text: string,
  fields: object,
): void {
  const pairs = Object.entries(fields).map(([key, value]) =>
    ` ${key}=${
      typeof value === "string" && /^[^\s"]+$/.test(value) ? value : JSON.stringify(value)
    }`
  );
  const time = out.style("dim", `${new Date(at).toJSON()}`);
  out.line(
    `${time} ${printable(node)} ${out.style(style, printable(text))}${printable(pairs.join(""))}`,
  );
}

export const events: Command = defineCommand({
  summary: "Show cluster events, with the time and the node that reported each.",
  usage: ["events [options]"],
  examples: ["events --follow --type node_failed"],
  options: {
    type: {
      type: "string",
      multiple: true,
      value: "TYPE",
      description: "Only events of this type.",
    },
    target: {
      type: "string",
      value: "ID",
      description: "Only events about this node, or reported by it.",
    },
    after: {
      type: "string",
      value: "ID",
      description: "Resume after this event id. --json shows the ids.",
    },
    ...historyOptions,
  },
  async run(context) {
    const { type: types, target, after } = context.options;
    const unknown = types.find((it) => !eventTypes.includes(it));
    if (unknown !== undefined) {
      throw new MycnetError(
        "usage",
        `--type: unknown event type "${unknown}"${didYouMean(unknown, eventTypes)}`,
        {
          remedy: `Use one of ${eventTypes.join(", ")}.`,
        },
      );
    }
    const isWanted = ({ type, node, seenBy }: ClusterEvent) =>
      type === "lagged" || // The dropped events might have matched the filter.
      ((types.length === 0 || types.includes(type)) &&
        (target === undefined || target === node || target === seenBy));
    // A gap has the time at which it was noticed, so it must not advance its node's bookmark.
    const whose = ({ type, seenBy }: ClusterEvent) => type === "lagged" ? `${seenBy} gaps` : seenBy;
    for await (const event of read(context, eventSource(after, target), whose, isWanted)) {
      const { id: _, at, seenBy, type, ...fields } = event;
      if (context.out.json) context.out.value(event);
      else print(context, at, seenBy, "cyan", type, fields);
    }
    return exitCodes.ok;
  },
});

/** Prints a line, with its stack on lines of its own. */
function printLine(context: Context, { at, node, level, message, fields }: LogLine): void {
  const { stack, ...others } = fields;
  const hasStack = typeof stack === "string";
  const style = levelStyles[level] ?? "bold";
  print(context, at, node, style, `${level} ${message}`, hasStack ? others : fields);
  if (!hasStack) return;
  context.out.line(printableStack(stack));
}

export const logs: Command = defineCommand({
  summary: "Show the merged logs of all nodes.",
  usage: ["logs [options]"],
  examples: ["logs --follow --level warn", "logs --request ID"],
  options: {
    level: {
      type: "string",
      value: "LEVEL",
      description: "The minimum level: debug, info, warn or error.",
    },
    target: {
      type: "string",
      value: "ID",
      description: "Only this node's log. Default: all nodes, up to 64.",
    },
    request: {
      type: "string",
      value: "ID",
      description: `Only the lines of one request. Its response has the id in ${requestIdHeader}.`,
    },
    ...historyOptions,
  },
  async run(context) {
    const { target, request } = context.options;
    const level = oneOf(context.options.level, logLevels, "--level");
    if (request !== undefined && !requestIdPattern.test(request)) {
      const message = `--request: expected the value of a response's header ${requestIdHeader}`;
      throw new MycnetError("usage", message);
    }
    let isFound = false;
    const source = logSource({ level, node: target, request });
    for await (const line of read(context, source, (it) => it.node)) {
      // The others are notices, such as of nodes that could not be asked.
      if (line.fields.requestId === request) isFound = true;
      if (context.out.json) context.out.value(line);
      else printLine(context, line);
    }
    if (!isFound && request !== undefined) {
      context.out.note(
        "No node that answered has a line of this request. Nodes keep only their latest lines, " +
          "and lose them when they stop.",
      );
    }
    return exitCodes.ok;
  },
});
