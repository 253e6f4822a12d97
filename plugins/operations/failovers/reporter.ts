/**
 * Writes this node's reports to the coordination store, and announces the assembled records.
 *
 * Each node writes its own key, so there is no assembling node whose failure could lose a record.
 * After a change the record is read a few times at growing intervals. Nothing runs otherwise.
 */
import {
  codeOf,
  type Coordination,
  errorFields,
  failoverRecorded,
  type Host,
  withoutCallContext,
} from "../../../core/mod.ts";
import { type Incident, maxIncidents } from "./incidents.ts";
import {
  encodeReport,
  groupFor,
  groupReports,
  keyOf,
  recordOf,
  reportsTable as table,
  surplusKeys,
} from "./reports.ts";

/** The pauses before each visit to the store after a change, in ms. */
const pausesMs = [1000, 1500, 2500, 5000, 10_000, 20_000, 30_000];
/** The pause after a failed visit, in ms, and the number of failures after which it is given up. */
const retry = { pauseMs: 5000, times: 60 };
/** A record with this many reports takes no more that list only calls. */
const maxCallerReports = 32;
/** The most reports that one write deletes. */
const maxDeleted = 48;

/** The dependencies of {@linkcode Reporter}. */
export interface ReporterDependencies {
  readonly host: Host;
  readonly engine: Coordination;
  readonly signal: AbortSignal;
  /** Whether this node reports a failure in which it took nothing over. */
  isWitness(incident: Incident): boolean;
  /** Whether this node regards another one as dead. */
  isDown(node: string): boolean;
  /** Dials a node, unless it is linked, and tells whether it is down then. */
  probe(node: string): Promise<boolean>;
}

interface Progress {
  /** The index of the next pause. */
  step: number;
  hasChanged: boolean;
  isStored: boolean;
  isCounted: boolean;
  /** The record that was last announced, as JSON. */
  announced: string;
  isRunning: boolean;
}

/** Reports confirmed incidents. */
export class Reporter {
  /** The number of records whose first report this node wrote. */
  opened = 0;
  readonly #dependencies: ReporterDependencies;
  readonly #progress = new WeakMap<Incident, Progress>();
  #running = 0;

  constructor(dependencies: ReporterDependencies) {
    this.#dependencies = dependencies;
  }

  /** Schedules the report of a new or changed incident. */
  changed(incident: Incident): void {
    if (incident.report.moves.length === 0 && !this.#dependencies.isWitness(incident)) return;
    const progress: Progress = this.#progress.get(incident) ??
      {
        step: 0,
        hasChanged: true,
        isStored: false,
        isCounted: false,
        announced: "",
        isRunning: false,
      };
    this.#progress.set(incident, Object.assign(progress, { step: 0, hasChanged: true }));
    if (progress.isRunning || this.#running >= maxIncidents) return;
    progress.isRunning = true;
    this.#running++;
    void withoutCallContext(() => this.#follow(incident, progress));
  }

  async #follow(incident: Incident, progress: Progress): Promise<void> {
    const { host, signal } = this.#dependencies;
    for (let failures = 0; progress.step < pausesMs.length && !signal.aborted;) {
      try {
        await this.#pause(progress, failures > 0 ? retry.pauseMs : 0);
        if (!incident.isConfirmed) break;
        await this.#visit(incident, progress);
        failures = 0;
      } catch (error) {
        // This node is confined. The full nodes record the failure without it.
        if (codeOf(error) === "permission_denied") break;
        progress.step = 0;
        progress.hasChanged = true;
        if (signal.aborted || ++failures < retry.times) continue;
        const fields = { node: incident.report.node, ...errorFields(error) };
        host.log.warn("Gave up recording the failure of a node", fields);
        break;
      }
    }
    progress.isRunning = false;
    this.#running--;
  }

  /** Waits for the next visit. A change cuts a long pause short. */
  async #pause(progress: Progress, extraMs: number): Promise<void> {
    const { host, signal } = this.#dependencies;
    const [shortestMs] = pausesMs;
    let leftMs = pausesMs[progress.step++];
    await host.sleep(shortestMs + extraMs, signal);
    while ((leftMs -= shortestMs) > 0 && !progress.hasChanged) {
      await host.sleep(Math.min(leftMs, shortestMs), signal);
    }
  }

  async #visit(incident: Incident, progress: Progress): Promise<void> {
    const { host, engine, signal } = this.#dependencies;
    const { report } = incident;
    const key = keyOf(report);
    const read = async () => {
      const { entries } = await engine.read(table, { prefix: `${report.node}/`, signal });
      const groups = groupReports(entries);
      return groups.find((it) => it.some((it) => it.key === key)) ?? groupFor(groups, report);
    };
    let group = await read();
    const { hasChanged } = progress;
    progress.hasChanged = false;
    if (hasChanged && await this.#isWorthWriting(incident, progress, group?.length ?? 0)) {
      await this.#write(incident, progress);
      group = await read();
    }
    if (group === undefined) return;
    if (group[0].key === key && !progress.isCounted) {
      progress.isCounted = true;
      this.opened++;
    }
    // Other nodes are writing at about the same time, so the next visit has more of the record.
    if (hasChanged) return;
    const record = recordOf(group);
    const text = JSON.stringify(record);
    if (text !== progress.announced) host.emit(failoverRecorded, record);
    progress.announced = text;
  }

  async #isWorthWriting(incident: Incident, progress: Progress, others: number): Promise<boolean> {
    const { engine, signal, isDown, probe } = this.#dependencies;
    const { report: { node, moves }, returned } = incident;
    if (progress.isStored || moves.some((it) => it.kind !== "calls")) return true;
    if (others > 0) return moves.length > 0 && others < maxCallerReports;
    // A node that was cut off or paused has seen all others fail. It must not open records for them.
    if (returned !== undefined) return returned.hasRestarted;
    const { voters } = await engine.status({ signal });
    return 2 * voters.filter(isDown).length < voters.length && await probe(node);
  }

  async #write({ report }: Incident, progress: Progress): Promise<void> {
    const { engine, signal } = this.#dependencies;
    const key = keyOf(report);
    const surplus = progress.isStored
      ? []
      : surplusKeys((await engine.read(table, { signal })).entries).filter((it) => it !== key);
    const deletions = surplus.slice(0, maxDeleted).map((key) => ({ table, key }));
    await engine.commit({ then: [...deletions, { table, key, value: encodeReport(report) }] }, {
      signal,
    });
    progress.isStored = true;
  }
}
