/**
 * Tells which of a shard's troubles this node's code has caused. Only those stop a rolling restart.
 *
 * The others move from node to node with their shard. If they counted, each restarted node that
 * takes the shard would look as if the deploy had broken it, also in the deploy of the cure.
 */
import type { WorkflowContext } from "../run/task.ts";
import type { RunRecord } from "../state/records.ts";
import type { RunStore } from "../state/store.ts";

/** The faults of one primary's code. */
export class DeployFaults {
  readonly #versions: WorkflowContext["versions"];
  readonly #store: RunStore;
  /** The versions that the previous primary lacked too. */
  readonly #inherited: readonly number[];
  /** The blocked runs that are being tried again. */
  readonly #retried = new WeakSet<RunRecord>();
  #hasBlockedRun = false;

  constructor({ versions }: WorkflowContext, store: RunStore) {
    this.#versions = versions;
    this.#store = store;
    this.#inherited = store.meta.missingVersions ?? [];
  }

  /** True if runs are blocked, and one has gone on before it met this code. */
  get hasBlockedRun(): boolean {
    return this.#hasBlockedRun && this.#store.meta.counts.blocked > 0;
  }

  /** A version that runs still need. One above all hosted ones is left over from a rollback. */
  get droppedVersion(): number | undefined {
    const newest = Math.max(...this.#versions.keys());
    return this.#missingVersions().find((it) => it < newest && !this.#inherited.includes(it));
  }

  /** A run is about to go on. */
  waking(run: RunRecord): void {
    if (run.state === "blocked") this.#retried.add(run);
  }

  /** A run has stopped, for whatever reason. */
  rested(run: RunRecord): void {
    const wasBlocked = this.#retried.delete(run);
    if (run.state !== "blocked" || wasBlocked) return;
    if (this.#versions.has(run.version)) this.#hasBlockedRun = true;
  }

  /** Records the missing versions for the next primary. */
  save(): void {
    const missingVersions = this.#missingVersions();
    const saved = this.#store.meta.missingVersions ?? [];
    if (missingVersions.join() !== saved.join()) this.#store.saveMeta({ missingVersions });
  }

  #missingVersions(): number[] {
    const needed = Object.keys(this.#store.meta.versions).map(Number);
    return needed.filter((it) => !this.#versions.has(it));
  }
}
