/** etcd's disk space: reporting the NOSPACE alarm, and compacting history. */
import { codeOf, errorFields, type HealthReport, type Host } from "../../../../core/mod.ts";
import { type EtcdClient, toEtcd } from "../../../shared/etcd/client.ts";
import { isNoSpace, isRevisionGone } from "../../../shared/etcd/errors.ts";

/** How often the alarm is checked, in ms. */
const alarmCheckMs = 15_000;

/** Runs a task again and again, with a pause before each run, until disposed of. */
export function repeat(
  host: Host,
  pauseMs: number,
  task: (signal: AbortSignal) => Promise<void>,
): AsyncDisposable {
  const stop = new AbortController();
  const running = (async () => {
    while (true) {
      await host.sleep(pauseMs, stop.signal).catch(() => {});
      if (stop.signal.aborted) return;
      await task(stop.signal);
    }
  })();
  return {
    async [Symbol.asyncDispose]() {
      stop.abort();
      await running;
    },
  };
}

/** Tracks whether etcd's NOSPACE alarm is raised. */
export class SpaceMonitor implements AsyncDisposable {
  readonly #client: EtcdClient;
  readonly #checks: AsyncDisposable;
  #isFull = false;

  constructor(host: Host, client: EtcdClient) {
    this.#client = client;
    // If etcd cannot be asked, the last known state stands.
    this.#checks = repeat(
      host,
      alarmCheckMs,
      (signal) => this.check(signal).catch((it) => this.note(it)),
    );
  }

  /** Degraded while the alarm is raised. */
  readonly health = (): HealthReport =>
    this.#isFull
      ? {
        status: "degraded",
        reason: "etcd is out of space (NOSPACE) and refuses writes: " +
          "compact and defragment it, then run `etcdctl alarm disarm`",
      }
      : { status: "healthy" };

  /** Learns of the alarm from a failed request. */
  note(error: unknown): void {
    if (isNoSpace(error)) this.#isFull = true;
  }

  /** Asks etcd whether the alarm is raised. */
  async check(signal: AbortSignal): Promise<void> {
    try {
      const { errors = [] } = await this.#client.call("maintenance/status", {}, signal);
      this.#isFull = errors.some((it: string) => it.includes("NOSPACE"));
    } catch (error) {
      if (codeOf(error) !== "permission_denied" || !this.#isFull) throw error;
      // Some versions reserve the status for root. A full etcd grants no lease; this one expires.
      await this.#client.call("lease/grant", { TTL: 2 }, signal);
      this.#isFull = false;
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#checks[Symbol.asyncDispose]();
  }
}

/** Once every retention period, compacts up to the revision that was current one period ago. */
export class Compactor implements AsyncDisposable {
  readonly #client: EtcdClient;
  readonly #key: string;
  readonly #runs: AsyncDisposable;
  #sampled: string | undefined;

  /** @param key any key that the user's role may read. */
  constructor(host: Host, client: EtcdClient, key: string, retentionMs: number) {
    this.#client = client;
    this.#key = toEtcd(key);
    this.#runs = repeat(host, retentionMs, (signal) =>
      this.run(signal).catch((error) => {
        if (!signal.aborted) host.log.warn("Could not compact etcd's history.", errorFields(error));
      }));
  }

  /** Compacts up to the revision of the previous run. */
  async run(signal: AbortSignal): Promise<void> {
    const revision = this.#sampled;
    const request = { key: this.#key, count_only: true };
    this.#sampled = (await this.#client.call("kv/range", request, signal)).header.revision;
    if (revision === undefined) return;
    await this.#client.call("kv/compaction", { revision }, signal).catch((error) => {
      if (!isRevisionGone(error)) throw error; // Another node has compacted that far.
    });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#runs[Symbol.asyncDispose]();
  }
}
