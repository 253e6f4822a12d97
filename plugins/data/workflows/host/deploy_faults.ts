/**
 * Tells whether this node's code is why runs cannot go on. Only such a _fault_ stops a rolling
 * restart.
 *
 * A run that was already blocked, or already lacked its version, moves from node to node with its
 * shard. If it counted, every restarted node that takes the shard would seem broken by the deploy,
 * even by the deploy that brings the fix.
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

  /** True if runs are blocked, and this code has blocked a run that was not blocked before. */
  get hasBlockedRun(): boolean {
    return this.#hasBlockedRun && this.#store.meta.counts.blocked > 0;
  }

  /**
   * A version that runs need, and that this node has newly dropped. A version above all hosted ones
   * does not count: it is left over from a rollback.
   */
  get droppedVersion(): number | undefined {
    const newest = Math.max(...this.#versions.keys());
    return this.#missingVersions().find((it) => it < newest && !this.#inherited.includes(it));
  }

  /** Called before a run is resumed. */
  waking(run: RunRecord): void {
    if (run.state === "blocked") this.#retried.add(run);
  }

  /** Called when a run has left the state `running`, or was blocked while it waited. */
  stoppedRunning(run: RunRecord): void {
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
