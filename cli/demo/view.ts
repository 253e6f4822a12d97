/** Renders the demo's state as lines of text, without any I/O. */
import type { Style } from "../output.ts";
import type { LoadReport } from "./children.ts";
import type { TimelineEntry, Verdict } from "./timeline.ts";

/** What the view shows. */
export interface ViewState {
  readonly title: string;
  readonly nodes: readonly {
    readonly id: string;
    /** Undefined in a demo without racks. */
    readonly rack?: string | undefined;
    readonly type: string;
    readonly pid: number | undefined;
    readonly up: boolean;
  }[];
  readonly load: LoadReport | undefined;
  readonly timeline: readonly TimelineEntry[];
  readonly status: string;
  /** The sign-in URL of the dashboard. */
  readonly dashboard?: string | undefined;
}

/** Applies a style to text, if colours are on. */
export type Paint = (style: Style, text: string) => string;

const count = (value: number): string => value.toLocaleString("en-US");
const ms = (value: number): string => `${value < 10 ? value.toFixed(1) : Math.round(value)} ms`;

/** Formats the load as one line, for output that is not a terminal. */
export function progressLine(load: LoadReport): string {
  return `${count(load.answered)} answered, ${count(load.perSecond)} calls/s, p50 ${
    ms(load.p50Ms)
  }, ` +
    `p99 ${ms(load.p99Ms)}, ${load.retried} retried, ${load.failed} failed`;
}

/** Formats a timeline entry. */
export function timelineLine({ moment, afterMs, text }: TimelineEntry, tint: Paint): string {
  return `  ${tint("cyan", `+${Math.round(afterMs)} ms`.padStart(9))}  ${
    moment.padEnd(10)
  } ${text}`;
}

/** The whole screen. */
export function screen(state: ViewState, tint: Paint): string[] {
  const { load } = state;
  const lines = [tint("bold", state.title), ""];
  if (state.dashboard) lines.push(`  dashboard: ${tint("cyan", state.dashboard)}`, "");
  lines.push(
    tint(
      "dim",
      "  node        type         process   link   profile            encryption   round trip   answers",
    ),
  );
  for (const node of state.nodes) {
    const link = load?.links.find((it) => it.node === node.id);
    const cells = [
      (node.rack === undefined ? node.id : `${node.rack}/${node.id}`).padEnd(11),
      node.type.padEnd(12),
      (node.up ? String(node.pid ?? "") : "gone").padEnd(9),
      (link?.transport ?? "-").padEnd(6),
      (link?.profile ?? "-").padEnd(18),
      (link?.encryption ?? "-").padEnd(12),
      (link?.roundTripMs === undefined ? "-" : ms(link.roundTripMs)).padEnd(12),
      count(load?.byNode[node.id] ?? 0),
    ];
    lines.push(tint(node.up ? "green" : "red", node.up ? "● " : "○ ") + cells.join(" "));
  }
  lines.push("");
  if (load !== undefined) {
    lines.push(
      `  ${tint("bold", count(load.perSecond))} calls/s   p50 ${ms(load.p50Ms)}   p99 ${
        ms(load.p99Ms)
      }`,
    );
    lines.push(
      `  ${count(load.made)} made, ${count(load.answered)} answered, ${load.retried} retried, ` +
        tint(load.failed > 0 ? "red" : "dim", `${load.failed} failed`),
    );
    lines.push("");
  }
  for (const entry of state.timeline) lines.push(timelineLine(entry, tint));
  lines.push(tint("dim", `  ${state.status}`));
  return lines;
}

/** Renders the final summary. */
export function conclusion(verdict: Verdict, tint: Paint): string[] {
  const lines = [
    tint("bold", "Timeline"),
    ...verdict.timeline.map((it) => timelineLine(it, tint)),
    "",
  ];
  lines.push(
    `Calls: ${count(verdict.made)} made, ${count(verdict.answered)} answered, ` +
      `${count(verdict.retried)} retried, ${count(verdict.failed)} failed`,
  );
  for (const problem of verdict.problems) lines.push(tint("red", `Problem: ${problem}`));
  if (!verdict.ok) return [...lines, tint("red", "The demo failed.")];
  const { killed, retried } = verdict;
  if (killed.length === 1) {
    lines.push(
      tint("green", "The cluster survived: every call was answered and the killed node is back."),
    );
    return lines;
  }
  lines.push(
    tint("green", "The cluster survived: a rack died, and every call was answered."),
    "",
    `What happened: ${killed.length} of the servers were killed at once, with calls in flight.`,
    `The ${retried} calls that were sent to them before the failure was detected were ` +
      "retried in the",
    "other rack, which is safe because the method is idempotent. The client saw no error and " +
      "has no",
    "retry code. Gossip then marked the servers dead. After its restart the rack took calls " +
      "again.",
  );
  return lines;
}
