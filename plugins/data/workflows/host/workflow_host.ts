/** All workflows that a node hosts: their registration, the drain at a stop, health and metrics. */
import {
  type HealthReport,
  type HostWorkflowOptions,
  type MetricFamily,
  raceTimeout,
  type ReadinessProbe,
  type RunningWork,
  type WorkflowDefinition,
} from "../../../../core/mod.ts";
import { healthOf } from "../../../shared/node/health.ts";
import { reportAborted } from "../../../shared/node/running_work.ts";
import { workflowUnhosted } from "../../../shared/node/unfinished_work.ts";
import { literalsOf } from "../run/changes.ts";
import type { Version } from "../run/task.ts";
import { type HostDependencies, HostedWorkflow } from "./hosted_workflow.ts";

/** Hosts workflows, and reports on them. */
export class WorkflowHost {
  readonly #dependencies: HostDependencies;
  readonly #workflows = new Map<string, HostedWorkflow>();
  /** True while a drain waits for attempts, or for the commit of their outcomes. */
  #isFinishing = false;

  constructor(dependencies: HostDependencies) {
    this.#dependencies = dependencies;
  }

  /** See `Workflows.host`. */
  host(
    definition: WorkflowDefinition,
    body: Version["body"],
    options: HostWorkflowOptions,
  ): AsyncDisposable & ReadinessProbe {
    const { name } = definition;
    const workflow = this.#workflows.getOrInsertComputed(
      name,
      () => new HostedWorkflow(this.#dependencies, definition, options),
    );
    const version = {
      definition,
      body,
      countLiterals: literalsOf(body),
      authorize: options.authorize,
    };
    workflow.add(version, options);
    const stop = async (): Promise<void> => {
      // The shards stay until the last version is removed.
      if (workflow.versions.size > 1) return workflow.remove(version);
      this.#workflows.delete(name);
      const unfinished = Object.values(workflow.sum("versions")).reduce((sum, it) => sum + it, 0);
      this.#dependencies.parts.host.emit(workflowUnhosted, { name, unfinished });
      await workflow.hosted[Symbol.asyncDispose]();
    };
    let stopped: Promise<void> | undefined;
    return {
      notReady: () => workflow.hosted.notReady?.(),
      [Symbol.asyncDispose]: () => {
        stopped ??= stop();
        return stopped;
      },
    };
  }

  /** The number of shards of all workflows that this node hosts. */
  get shardCount(): number {
    return this.#workflows.values().reduce((sum, it) => sum + it.shardCount, 0);
  }

  /** See `Holder.isBusy`. A step that has outlasted a drain is given up. */
  get hasRunningSteps(): boolean {
    const { parts } = this.#dependencies;
    return parts.isDraining ? this.#isFinishing : parts.attempts.size > 0;
  }

  /** Lists the attempts that a restart waits for. */
  runningSteps(): RunningWork[] {
    const { attempts, host } = this.#dependencies.parts;
    const nowMs = host.now();
    return Array.from(attempts.values(), (it) => ({ kind: "workflow step", leftMs: it - nowMs }));
  }

  /** Starts no more attempts, and waits for those that run. */
  async drain(limitMs: number): Promise<void> {
    const { parts, longPolls } = this.#dependencies;
    parts.isDraining = true;
    longPolls.drain();
    if (this.#workflows.size === 0) return;
    for (const workflow of this.#workflows.values()) workflow.noteStop();
    this.#isFinishing = parts.attempts.size > 0;
    const stored = Promise.allSettled(parts.attempts.keys())
      .then(() => Promise.all(this.#workflows.values().map((it) => it.committed())));
    const giveUp = (): void =>
      reportAborted(parts.host, [{ kind: "workflow step", count: parts.attempts.size }]);
    await raceTimeout<unknown>(parts.host, limitMs, stored, giveUp)
      .finally(() => {
        this.#isFinishing = false;
      });
  }

  health(): HealthReport {
    const problem = this.#workflows.values().map((it) => it.problem).find(Boolean);
    const fault = this.#workflows.values().map((it) => it.fault).find(Boolean);
    // A `fault` lies in this node's code, so a restart with other code ends it.
    if (problem === undefined && fault !== undefined) {
      return { status: "degraded", reason: fault, endsWithRestart: true };
    }
    return healthOf(problem, this.#workflows.values().map((it) => it.warning).find(Boolean));
  }

  /** Each run is reported by one node, so sum over all nodes. */
  metrics(): MetricFamily[] {
    const family = (
      name: string,
      help: string,
      label: string,
      of: (it: HostedWorkflow) => Readonly<Record<string, number>>,
    ): MetricFamily => ({
      name: `mycnet_workflow_${name}`,
      help,
      type: name.endsWith("_total") ? "counter" : "gauge",
      read: () =>
        [...this.#workflows].flatMap(([workflow, it]) =>
          Object.entries(of(it)).map(([key, value]) => ({
            labels: { workflow, [label]: key },
            value,
          }))
        ),
    });
    return [
      family("runs", "Stored runs by state.", "state", (it) => it.sum("counts")),
      family(
        "unfinished_runs",
        "Unfinished runs by version.",
        "version",
        (it) => it.sum("versions"),
      ),
      family("finished_total", "Runs that finished on this node.", "state", (it) => it.finished),
      family(
        "attempts_total",
        "Attempts of steps and undos that ended.",
        "outcome",
        (it) => it.attempts,
      ),
    ];
  }
}
