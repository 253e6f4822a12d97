/** `mycnet top`: a live overview of the cluster, with problems first. */
import type { ClusterNode, ClusterView, MethodView } from "../../../core/mod.ts";
import { AdminClient, adminOptions } from "../../admin_client.ts";
import { type Command, defineCommand, exitCodes } from "../../command.ts";
import { following } from "../../following.ts";
import { type Cell, Output, printable } from "../../output.ts";

const colours = { unhealthy: "red", degraded: "yellow", healthy: "green" } as const;
const ranks = { unhealthy: 0, degraded: 1, healthy: 2 };
/** Escape sequences that enter and leave the alternate screen, without cursor or line wrapping. */
const enterScreen = "\x1b[?1049h\x1b[?25l\x1b[?7l";
const leaveScreen = "\x1b[?7h\x1b[?25h\x1b[?1049l";
/** The number of screen lines that are not table rows. */
const otherLines = 7;

function formatNumber(value: number | undefined): string {
  return value?.toFixed(value >= 100 || value === 0 ? 0 : 1) ?? "-";
}

function sum(methods: readonly MethodView[], rate: "callRate" | "errorRate"): number {
  return methods.reduce((total, it) => total + it[rate], 0);
}

/** Returns the application's methods. The nodes' internal calls would drown them out. */
function methodsOf({ own }: ClusterNode): readonly MethodView[] {
  return own?.methods.filter((it) => !it.service.startsWith("mycnet.")) ?? [];
}

function nodeRows(nodes: readonly ClusterNode[]): Cell[][] {
  const load = (it: ClusterNode) => sum(methodsOf(it), "callRate");
  return nodes.toSorted((a, b) => ranks[a.health] - ranks[b.health] || load(b) - load(a)).map((
    it,
  ) => [
    it.id,
    it.type,
    it.state,
    formatNumber(it.own && it.own.cpu * 100),
    formatNumber(it.own && load(it)),
    formatNumber(it.own && sum(methodsOf(it), "errorRate")),
    [colours[it.health], [it.health, ...it.failing.slice(0, 1).map((it) => it.reason)].join(": ")],
  ]);
}

function methodRows(nodes: readonly ClusterNode[]): Cell[][] {
  return [...Map.groupBy(nodes.flatMap(methodsOf), (it) => `${it.service}/${it.method}`)]
    .sort(([, a], [, b]) =>
      sum(b, "errorRate") - sum(a, "errorRate") || sum(b, "callRate") - sum(a, "callRate")
    )
    .map(([name, all]) => {
      // Percentiles cannot be summed, so show that of the slowest node.
      const p99 = all.flatMap((it) => it.p99Ms ?? []).sort((a, b) => b - a)[0];
      return [
        name,
        `${all.length}`,
        ...[sum(all, "callRate"), sum(all, "errorRate"), p99].map(formatNumber),
      ];
    });
}

/** Prints the cluster in `lines` lines. Nodes get two thirds, plus any that methods do not need. */
export function draw(out: Output, view: ClusterView, lines = Infinity): void {
  const present = view.nodes.filter((it) => it.state !== "left");
  const states = [...Map.groupBy(present, (it) => it.state)].map(([state, all]) =>
    `${all.length} ${state}`
  );
  const time = new Date(view.at).toTimeString().slice(0, 8);
  out.line(
    printable(`${view.cluster}, seen from ${view.seenFrom} at ${time}: ${states.join(", ")}`),
  );
  const table = (head: string[], rows: Cell[][], most: number) => {
    if (rows.length === 0) return;
    out.line();
    out.table(head, rows.slice(0, most));
    if (rows.length > most) out.line(out.style("dim", `and ${rows.length - most} more`));
  };
  const methods = methodRows(present);
  const room = Math.max(1, lines - otherLines);
  const forNodes = Math.min(
    present.length,
    Math.max(Math.ceil(room * 2 / 3), room - methods.length),
  );
  table(
    ["NODE", "TYPE", "STATE", "CPU%", "CALLS/S", "ERRORS/S", "HEALTH"],
    nodeRows(present),
    forNodes,
  );
  table(["METHOD", "NODES", "CALLS/S", "ERRORS/S", "WORST P99 MS"], methods, room - forNodes);
}

export const top: Command = defineCommand({
  summary: "Show live load by node and method, unhealthy and busy ones first.",
  usage: ["top [options]"],
  details:
    "In a terminal, refreshes every second until Ctrl-C. With a pipe or --json, prints once.",
  options: {
    once: { type: "boolean", description: "Measure for one second, print every row, and exit." },
    ...adminOptions,
  },
  async run(context) {
    const { io, io: { stdout }, out, options } = context;
    const route = "GET /api/v1/cluster/watch";
    if (options.once || out.json || !stdout.isTerminal || io.env("TERM") === "dumb") {
      const views = await (await AdminClient.open(context)).follow(route);
      let firstAt;
      for await (const view of views) {
        if (view.at === (firstAt ??= view.at)) continue; // A rate needs two samples.
        if (out.json) out.value(view);
        else draw(out, view);
        return exitCodes.ok;
      }
      return exitCodes.interrupted;
    }
    const views = following(context, (client) => client.follow(route), {
      // Written to the empty line below the header, whose time shows how stale the screen is.
      lost: (notice) => stdout.write(`\x1b[2H${out.style("red", notice)}`),
    });
    stdout.write(enterScreen);
    try {
      for await (const view of views) {
        let screen = ""; // Written at once, so that it does not flicker.
        const writer = { ...stdout, write: (text: string) => screen += `\x1b[K${text}` };
        draw(
          new Output({ env: (name) => io.env(name), stderr: io.stderr, stdout: writer }, false),
          view,
          stdout.rows,
        );
        stdout.write(`\x1b[H${screen.trimEnd()}\x1b[J`);
        if (stdout.broken) break;
      }
    } finally {
      stdout.write(leaveScreen);
    }
    return exitCodes.ok;
  },
});
