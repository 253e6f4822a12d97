/** The hooks with which a simulation observes runs, and crashes their host at exact points. */
import type { Replay } from "./replay.ts";
import type { BodyOwner, Task, TaskOwner } from "./task.ts";

/** Observes the runs of all nodes in this process. */
export interface Probe {
  /** Replaces the seed of a new run's idempotency keys. Equal seeds must stay equal. */
  seed?(workflow: string, id: string, seed: string): string;
  /** Replaces the time that a body reads, from `run.now` or `Date`. */
  now?(owner: BodyOwner, name: string, time: number): number;
  /** A body starts from the top. */
  replaying?(owner: TaskOwner, replay: Replay): void;
  /** Runs an attempt, or a request to a queue or child. */
  perform<T>(owner: TaskOwner, task: Task, work: () => Promise<T>): Promise<T>;
  /** A task has an outcome, which is not committed yet. */
  settled(owner: TaskOwner, task: Task): void;
}

/** Undefined outside a simulation. */
export let probe: Probe | undefined;

/** Installs a probe until disposed. */
export function installProbe(installed: Probe): Disposable {
  probe = installed;
  return {
    [Symbol.dispose]() {
      probe = undefined;
    },
  };
}
