/** Numbers the points at which a host of workflows can crash, and crashes it at one of them. */
import type { WorkflowDefinition } from "../../core/mod.ts";
import {
  isFinished,
  runLabel,
  type RunRecord,
} from "../../plugins/data/workflows/state/records.ts";
import type { Probe } from "../../plugins/data/workflows/run/probe.ts";
import type { Replay } from "../../plugins/data/workflows/run/replay.ts";
import {
  type BodyOwner,
  type Task,
  taskLabel,
  type TaskOwner,
} from "../../plugins/data/workflows/run/task.ts";
import { hashOf } from "../../plugins/data/workflows/state/values.ts";

/** The latest execution of a run's body. */
export interface Execution {
  readonly definition: WorkflowDefinition;
  readonly record: RunRecord;
  readonly seed: string;
  readonly replay: Replay;
  /** The names of the steps that the execution before it has reached. */
  readonly expected: readonly string[];
}

/** Simulations are identical until their crash, so a point has the same number in all of them. */
export class CrashProbe implements Probe {
  /** The descriptions of the points that were passed. */
  readonly points: string[] = [];
  /** The times that bodies have read. */
  readonly values: Map<string, number>;
  /** All runs, by their label. */
  readonly runs: Map<string, Execution> = new Map();
  /** Crashes the host. */
  crash: () => void = () => {};
  /** True from the crash until the restart. The dead host's pending microtasks must have no effect. */
  isDown = false;
  readonly #seed: number | string;
  /** For each seed that a node has chosen, one that a crash does not change. */
  readonly #runSeeds = new Map<string, string>();
  readonly #crashAt: number | undefined;
  #divergence: string | undefined;

  /** @param values those of the undisturbed simulation. */
  constructor(seed: number | string, crashAt?: number, values?: ReadonlyMap<string, number>) {
    this.#seed = seed;
    this.#crashAt = crashAt;
    this.values = new Map(values);
  }

  seed(workflow: string, id: string, seed: string): string {
    const expired = this.runs.get(runLabel(workflow, id))?.record;
    const earlier = expired && isFinished(expired) ? expired.seed : "";
    return this.#runSeeds.getOrInsert(seed, hashOf(this.#seed, workflow, id, earlier));
  }

  now({ record }: BodyOwner, name: string, time: number): number {
    return this.values.getOrInsert(record.seed + name, time);
  }

  replaying({ workflow, record, record: { seed } }: TaskOwner, replay: Replay): void {
    const label = runLabel(workflow.name, record.id);
    const last = this.runs.get(label);
    this.#divergence ??= last && divergenceOf(label, last);
    // A crash or an operator's retry discards outcomes, so the body may then take another path.
    const mustMatch = last?.seed === seed && this.#crashAt === undefined && !record.retriedAfter;
    const expected = mustMatch ? [...last.replay.reached.keys()] : [];
    this.runs.set(label, { definition: replay.version.definition, record, seed, replay, expected });
  }

  perform<T>(owner: TaskOwner, task: Task, work: () => Promise<T>): Promise<T> {
    return this.around(labelOf(owner, task), work);
  }

  settled(owner: TaskOwner, task: Task): void {
    owner.store.committed().then(
      () => this.#pass(`after storing ${labelOf(owner, task)}`),
      () => {},
    );
  }

  /** Runs `work` between two points. It never settles if the host crashes. */
  async around<T>(label: string, work: () => T): Promise<Awaited<T>> {
    await this.#pass(`before ${label}`);
    try {
      return await work();
    } finally {
      await this.#pass(`after ${label}`);
    }
  }

  /** Describes a replay that has left the path of the execution before it, if one has. */
  divergence(): string | undefined {
    return this.#divergence ?? this.runs.entries().map((it) => divergenceOf(...it)).find(Boolean);
  }

  /** Describes a run that has taken its replay for a deploy, although the code is the same. */
  blockedReplay(): string | undefined {
    for (const [label, { replay }] of this.runs) {
      const [stored] = replay.unreached.keys();
      const reached = replay.opened.find((it) => it.step.index < 0)?.step.name;
      if (replay.mismatch === undefined || !stored || !reached) continue;
      return `${label}: its replay reaches the step "${reached}" instead of the step "${stored}", ` +
        "so the body depends on something that no step has recorded";
    }
    return undefined;
  }

  #pass(point: string): Promise<never> | undefined {
    if (this.points.push(point) - 1 === this.#crashAt) this.crash();
    return this.isDown ? new Promise(() => {}) : undefined;
  }
}

function labelOf({ workflow, record }: TaskOwner, task: Task): string {
  return `${taskLabel(task)} of ${runLabel(workflow.name, record.id)}`;
}

function divergenceOf(label: string, { replay, expected }: Execution): string | undefined {
  const names = [...replay.reached.keys()];
  const at = expected.findIndex((name, at) => name !== names[at]);
  if (at < 0 || (at === names.length && replay.end === undefined)) return undefined;
  const reached = at < names.length ? `the step "${names[at]}"` : "its end";
  return `a replay of ${label} reaches ${reached} instead of the step "${expected[at]}": ` +
    "the body depends on something that no step has recorded";
}
