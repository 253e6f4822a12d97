/**
 * Notices that etcd cannot be used, or that it was restored from a snapshot.
 *
 * After a restore its revision is lower. A watch would then wait for revisions that are far ahead, and
 * miss every change until etcd has reached them again.
 */
import { type HealthReport, type Host, textOf } from "../../../../core/mod.ts";
import { repeat } from "./maintenance.ts";
import type { EtcdTables } from "./tables.ts";

/** The pause between two checks, in ms. */
const checkMs = 5000;
/** Health is degraded after this many failed checks in a row. One may only have met an election. */
const maxFailures = 2;
/** How long health reports that the revision went back, in ms. */
const reportMs = 600_000;

const restoreEffect = "Later writes are lost, and fencing tokens may repeat. Restart the nodes, " +
  "so that none acts on what it has read before.";

/** Checks etcd's revision with linearizable reads, which need its quorum. */
export class EtcdMonitor implements AsyncDisposable {
  readonly #host: Host;
  readonly #tables: EtcdTables;
  readonly #checks: AsyncDisposable;
  #history = new AbortController();
  /** The highest revision seen in the current history. */
  #highest = 0;
  #failures = 0;
  #failure = "";
  #restore: { readonly reason: string; readonly untilMs: number } | undefined;

  /** @param table any table that the user's role may read. */
  constructor(host: Host, tables: EtcdTables, table: string) {
    this.#host = host;
    this.#tables = tables;
    this.#checks = repeat(host, checkMs, async (signal) => {
      try {
        await this.check(table, signal);
      } catch (error) {
        this.#failures++;
        this.#failure = textOf(error);
      }
    });
  }

  /** Aborts when the revision has gone back. A new signal then stands for the new history. */
  get history(): AbortSignal {
    return this.#history.signal;
  }

  health(): HealthReport {
    if (this.#failures >= maxFailures) {
      const reason = `etcd cannot be used, so locks, jobs and stores are unavailable: ` +
        `${this.#failure}. Check its members, and plugins.etcd-coordination.endpoints`;
      return { status: "degraded", reason, refusesWrites: true };
    }
    const restore = this.#restore;
    if (restore === undefined || this.#host.now() > restore.untilMs) return { status: "healthy" };
    return { status: "degraded", reason: restore.reason, allowsDeploy: true };
  }

  /** Notes a revision from any answer of etcd. */
  note(revision: number): void {
    this.#highest = Math.max(this.#highest, revision);
  }

  /** Compares etcd's revision with the highest that was seen before the request. */
  async check(table: string, signal: AbortSignal): Promise<void> {
    const { history } = this;
    const seen = this.#highest;
    const revision = await this.#tables.revision(table, signal);
    this.#failures = 0;
    if (history.aborted) return;
    if (revision < seen) this.#startHistory(revision, seen);
    else this.note(revision);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#checks[Symbol.asyncDispose]();
  }

  #startHistory(revision: number, seen: number): void {
    const reason = `etcd's revision went back from ${seen} to ${revision}, as after a restore. ` +
      restoreEffect;
    this.#restore = { reason, untilMs: this.#host.now() + reportMs };
    this.#host.log.error("etcd's revision went back", { revision, seen, remedy: restoreEffect });
    this.#highest = revision;
    const former = this.#history;
    this.#history = new AbortController();
    former.abort();
  }
}
