/**
 * Turns the children's reports into a timeline and a verdict, without any I/O.
 *
 * The client notices a kill within milliseconds, by its link, and is rerouted. The servers suspect
 * the node and declare it dead within seconds, by gossip. The node is then restarted, and is back
 * when it answers a call. With several victims, `noticed`, `dead` and `back` are the times of the
 * last one.
 *
 * Times are wall-clock times of one machine, shown relative to the kill. The verdict is good only
 * if every call was answered and the killed nodes answered again.
 */
import type { LoadReport, Report } from "./children.ts";

/** The stages of the timeline, in order. */
export const moments = [
  "kill",
  "noticed",
  "rerouted",
  "suspected",
  "dead",
  "restarted",
  "back",
] as const;
/** A stage of the timeline. */
export type Moment = typeof moments[number];

/** A moment on the timeline. */
export interface TimelineEntry {
  readonly moment: Moment;
  /** Milliseconds after the kill. */
  readonly afterMs: number;
  readonly text: string;
}

/** The outcome of the demo. */
export interface Verdict {
  readonly ok: boolean;
  /** The nodes that were killed. */
  readonly killed: readonly string[];
  readonly made: number;
  readonly answered: number;
  readonly retried: number;
  readonly failed: number;
  readonly timeline: readonly TimelineEntry[];
  /** What went wrong; empty when all went well. */
  readonly problems: readonly string[];
}

/** Collects reports. */
export class TimelineRecorder {
  /** The client's id. It does not gossip, so it sees only lost links. */
  readonly #client: string;
  readonly #at = new Map<Moment, { readonly at: number; readonly text: string }>();
  #load: LoadReport | undefined;
  #victims: readonly string[] = [];
  /** For each stage, the killed nodes that have reached it. */
  readonly #reached = new Map<Moment, Set<string>>();

  /** @param client the id of the node that calls. */
  constructor(client: string) {
    this.#client = client;
  }

  /** The client's latest statistics. */
  get load(): LoadReport | undefined {
    return this.#load;
  }

  /** Whether a stage has been reached. */
  has(moment: Moment): boolean {
    return this.#at.has(moment);
  }

  /** Records that the parent killed nodes. */
  killed(nodes: readonly string[], at: number): void {
    this.#victims = nodes;
    this.#mark("kill", at, `kill -9 ${nodes.join(", ")}`);
  }

  /** Records that the parent restarted them. */
  restarted(at: number): void {
    this.#mark("restarted", at, `${this.#victims.join(", ")} started again`);
  }

  /** Records a child's report. */
  report(from: string, report: Report): void {
    if (report.kind === "load") this.#load = report;
    if (report.kind !== "event" && report.kind !== "answer") return;
    const { about, at } = report;
    if (!this.#victims.includes(about)) return;
    if (report.kind === "event") {
      if (report.type === "node_failed" || report.type === "link_down") {
        this.#markLast("noticed", about, at, `${from} lost its link to ${about}`);
      }
      if (from === this.#client) return;
      if (report.type === "node_suspected") {
        this.#mark("suspected", at, `${from} got no answer from ${about}`);
      } else if (report.type === "node_failed") {
        this.#markLast("dead", about, at, `gossip declared ${about} dead; ${from} heard it first`);
      }
    } else if (report.why === "rerouted") {
      this.#mark("rerouted", at, `the next call was answered by ${report.from}`);
    } else if (this.has("restarted")) {
      this.#markLast("back", about, at, `${report.from} answers again`);
    }
  }

  /** Records a stage for one killed node, and marks it once all have reached it. */
  #markLast(moment: Moment, node: string, at: number, text: string): void {
    const some = this.#reached.get(moment) ?? new Set();
    this.#reached.set(moment, some.add(node));
    if (some.size < this.#victims.length) return;
    this.#mark(moment, at, this.#victims.length === 1 ? text : `${text}, the last of them`);
  }

  #mark(moment: Moment, at: number, text: string): void {
    if (!this.#at.has(moment)) this.#at.set(moment, { at, text });
  }

  /** What has happened so far, in order. */
  timeline(): readonly TimelineEntry[] {
    const start = this.#at.get("kill")?.at ?? 0;
    return moments.flatMap((moment) => {
      const entry = this.#at.get(moment);
      return entry === undefined
        ? []
        : [{ moment, afterMs: Math.max(0, entry.at - start), text: entry.text }];
    });
  }

  /** Judges the run. `early` is the reason if the demo ended prematurely. */
  verdict(early?: string): Verdict {
    const { made = 0, answered = 0, retried = 0, failed = 0, firstFailure } = this.#load ?? {};
    const problems: string[] = [];
    if (early !== undefined) problems.push(early);
    if (made === 0) problems.push("the client made no call");
    if (failed > 0) problems.push(`${failed} calls failed, the first with: ${firstFailure}`);
    if (made - answered - failed !== 0) {
      problems.push(`${made - answered - failed} calls were never answered`);
    }
    for (const moment of moments) {
      if (!this.has(moment)) problems.push(`"${moment}" never happened`);
    }
    const timeline = this.timeline();
    const killed = this.#victims;
    const ok = problems.length === 0;
    return { ok, killed, made, answered, retried, failed, timeline, problems };
  }
}
