/**
 * One watch of the job table for all jobs of a node. A change wakes only the job that it concerns.
 *
 * Key ranges would take three watches for each job, and the keys of manual runs do not start with
 * the job's name.
 */
import {
  backOff,
  codeOf,
  type Coordination,
  errorFields,
  type Host,
  type TableChanges,
  type TableEntry,
  withoutCallContext,
} from "../../../core/mod.ts";
import { cronPaused, cronRestoring, cronTable } from "../../shared/coordination/cron_records.ts";

/** A job's entries in the table, by key: its record, its mark, and requests for manual runs. */
export type JobEntries = ReadonlyMap<string, TableEntry>;

type Listener = (entries: JobEntries, isPaused: boolean) => void;

const retries = { initial: 200, cap: 10_000, least: 0.5 };
const keyPrefix = /^(?:job|run|request:\d+):/;
const watches = new WeakMap<Coordination, JobTableWatch>();

/** Calls `listener` with a job's entries once they are known, and after each change, until disposed. */
export function watchJob(
  host: Host,
  engine: Coordination,
  name: string,
  listener: Listener,
): Disposable {
  const watch = watches.get(engine) ?? new JobTableWatch(host, engine);
  watches.set(engine, watch);
  return watch.subscribe(name, listener);
}

class JobTableWatch {
  readonly #host: Host;
  readonly #engine: Coordination;
  readonly #closed = new AbortController();
  readonly #listeners = new Map<string, Set<Listener>>();
  /** The table by job name, bounded by the table's own limit. Undefined until it has been read. */
  #jobs: Map<string, Map<string, TableEntry>> | undefined;
  /** The keys of the records that pause all jobs. */
  readonly #pauses = new Set<string>();

  constructor(host: Host, engine: Coordination) {
    this.#host = host;
    this.#engine = engine;
    void withoutCallContext(() => this.#follow());
  }

  subscribe(name: string, listener: Listener): Disposable {
    const listeners = this.#listeners.get(name) ?? new Set();
    this.#listeners.set(name, listeners.add(listener));
    if (this.#jobs !== undefined) this.#notify(listener, name);
    return {
      [Symbol.dispose]: () => {
        if (!listeners.delete(listener)) return;
        if (listeners.size === 0) this.#listeners.delete(name);
        if (this.#listeners.size > 0) return;
        watches.delete(this.#engine);
        this.#closed.abort();
      },
    };
  }

  async #follow(): Promise<void> {
    const { signal } = this.#closed;
    for (let failures = 0; !signal.aborted; failures++) {
      try {
        for await (const news of this.#engine.watch(cronTable, signal)) this.#apply(news);
      } catch (error) {
        if (signal.aborted || codeOf(error) === "closed") return;
        this.#host.log.warn("Cron job records are temporarily unavailable", errorFields(error));
      }
      await backOff(this.#host, retries, failures, signal);
    }
  }

  #apply({ kind, entries }: TableChanges): void {
    if (kind === "view" || this.#jobs === undefined) this.#jobs = new Map();
    const jobs = this.#jobs;
    const changed = new Set(kind === "view" ? this.#listeners.keys() : []);
    if (kind === "view") this.#pauses.clear();
    for (const entry of entries) {
      if (entry.key === cronPaused.key || entry.key === cronRestoring.key) {
        this.#pauses[entry.value === undefined ? "delete" : "add"](entry.key);
        for (const name of this.#listeners.keys()) changed.add(name);
      }
      if (!keyPrefix.test(entry.key)) continue;
      const name = entry.key.replace(keyPrefix, "");
      const own = jobs.get(name) ?? new Map<string, TableEntry>();
      if (entry.value === undefined) own.delete(entry.key);
      else own.set(entry.key, entry);
      if (own.size === 0) jobs.delete(name);
      else jobs.set(name, own);
      changed.add(name);
    }
    for (const name of changed) {
      for (const listener of this.#listeners.get(name) ?? []) this.#notify(listener, name);
    }
  }

  #notify(listener: Listener, name: string): void {
    listener(this.#jobs!.get(name) ?? new Map(), this.#pauses.size > 0);
  }
}
