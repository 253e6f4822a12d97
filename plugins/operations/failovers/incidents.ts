/**
 * This node's observations of other nodes' failures. No I/O happens here.
 *
 * An incident starts with the first sign of trouble, such as a lost link, because durations are
 * measured from then. It is reported only once it is confirmed: the node is declared dead, comes
 * back as a new process, or has work taken from it. A takeover alone is no sign, because a host
 * that hands its shards over and withdraws can look like one that failed.
 */
import { shorten } from "@mycnet/protocols/text";
import type { Takeover } from "../../../core/mod.ts";
import { maxMoves, maxText } from "./limits.ts";
import type { Report } from "./reports.ts";

/** The most nodes with an incident. The oldest incident is dropped first. */
export const maxIncidents = 256;
/** How long an unconfirmed sign is remembered, in ms. */
const signMs = 60_000;
/** How long after a node's return takeovers still belong to its failure, in ms. */
const aftermathMs = 30_000;
/** How long before the first sign a takeover may have happened, in ms. */
const leadMs = 10_000;
/** How long after a node's return a takeover that had begun may complete, in ms. */
const inFlightMs = 2000;
const maxEarly = 2048;

/** One suspected or confirmed failure. */
export interface Incident {
  readonly report: Report;
  isConfirmed: boolean;
  /** When the node was seen again, and whether as a new process. */
  returned?: { readonly at: number; readonly hasRestarted: boolean };
}

/** Tracks the latest incident of each node. All times are wall-clock ms. */
export class Incidents {
  readonly #self: string;
  readonly #changed: (incident: Incident) => void;
  readonly #latest = new Map<string, Incident>();
  /** Takeovers that came before any sign, oldest first. */
  #early: { readonly takeover: Takeover; readonly at: number }[] = [];

  /** @param changed is called when an incident is confirmed, and for each later takeover. */
  constructor(self: string, changed: (incident: Incident) => void) {
    this.#self = self;
    this.#changed = changed;
  }

  /** Notes a sign that a node may have failed. */
  suspect(node: string, generation: number, reason: string, at: number): Incident {
    const known = this.#current(node, at);
    const isOpen = known !== undefined && known.returned === undefined;
    const incident = isOpen ? known : this.#open(node, generation, reason, at);
    incident.report.generation ||= generation;
    return incident;
  }

  #open(node: string, generation: number, reason: string, at: number): Incident {
    const early = this.#early.filter((it) => it.takeover.from === node && at - it.at <= leadMs);
    this.#early = this.#early.filter((it) => it.takeover.from !== node);
    const report: Report = {
      node,
      generation,
      reporter: this.#self,
      detectedAt: Math.floor(early[0]?.at ?? at),
      reason: cut(reason),
      lastAt: 0,
      held: {},
      moves: [],
    };
    const incident: Incident = { report, isConfirmed: false };
    for (const it of early) this.#append(report, it.takeover, it.at);
    this.#latest.delete(node);
    this.#latest.set(node, incident);
    if (this.#latest.size > maxIncidents) this.#latest.delete(this.#latest.keys().next().value!);
    if (early.some((it) => !it.takeover.tentative)) this.#confirm(incident);
    return incident;
  }

  /** Notes that a node was declared dead. */
  fail(node: string, generation: number, reason: string, at: number): void {
    this.#confirm(this.suspect(node, generation, reason, at));
  }

  /** Notes that a node responds. A new generation proves that its earlier process has ended. */
  recover(node: string, generation: number, at: number): void {
    const incident = this.#current(node, at);
    if (incident === undefined || incident.returned?.hasRestarted) return;
    const before = incident.report.generation;
    const hasRestarted = generation !== 0 && before !== 0 && generation !== before;
    incident.returned = { at: incident.returned?.at ?? at, hasRestarted };
    if (hasRestarted) this.#confirm(incident);
  }

  /** Notes that a node has stopped on purpose, which withdraws an incident that has just begun. */
  leave(node: string, at: number): void {
    const incident = this.#latest.get(node);
    this.#latest.delete(node);
    this.#early = this.#early.filter((it) => it.takeover.from !== node);
    if (incident === undefined || incident.returned !== undefined) return;
    if (at - incident.report.detectedAt <= leadMs) incident.isConfirmed = false;
  }

  /** Adds a takeover that was not planned. */
  add(takeover: Takeover, at: number): void {
    const { from, kind, tentative, heldSince } = takeover;
    const incident = this.#current(from, at);
    if (incident === undefined || !explains(incident, takeover, at)) {
      // Shards, regions and Raft have failure detectors that may be faster than links and gossip.
      const mayBeEarly = kind !== "calls" && heldSince === undefined;
      if (mayBeEarly && this.#early.push({ takeover, at }) > maxEarly) this.#early.shift();
      return;
    }
    this.#append(incident.report, takeover, at);
    incident.isConfirmed ||= !tentative;
    if (incident.isConfirmed) this.#changed(incident);
  }

  #append(report: Report, takeover: Takeover, at: number): void {
    const { kind } = takeover;
    const [name, to] = [cut(takeover.name), cut(takeover.to ?? this.#self)];
    report.held[kind] = (report.held[kind] ?? 0) + 1;
    report.lastAt = at;
    const same = kind === "calls"
      ? report.moves.find((it) => it.kind === kind && it.name === name && it.to === to)
      : undefined;
    if (same !== undefined) Object.assign(same, { count: same.count + 1, at });
    else if (report.moves.length < maxMoves) report.moves.push({ kind, name, to, count: 1, at });
  }

  #confirm(incident: Incident): void {
    if (incident.isConfirmed) return;
    incident.isConfirmed = true;
    this.#changed(incident);
  }

  #current(node: string, at: number): Incident | undefined {
    const incident = this.#latest.get(node);
    if (incident === undefined) return undefined;
    const { isConfirmed, returned, report } = incident;
    const isOver = (returned !== undefined && at - returned.at > aftermathMs) ||
      (!isConfirmed && at - report.detectedAt > signMs);
    return isOver ? undefined : incident;
  }
}

/** Whether an incident is the cause of a takeover. */
function explains({ returned, report }: Incident, takeover: Takeover, at: number): boolean {
  const { kind, tentative, heldSince = Infinity } = takeover;
  if (returned === undefined) return true;
  // Leases and transactions of a process that has ended outlast the start of its successor.
  if (tentative) return returned.hasRestarted && heldSince <= report.detectedAt;
  return kind === "transactions" || at - returned.at <= inFlightMs;
}

function cut(text: string): string {
  return shorten(text, maxText);
}
