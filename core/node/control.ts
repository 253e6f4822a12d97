/**
 * The `node` plugin, which gives other plugins the node's status and lifecycle operations.
 *
 * Health is the worst report of all plugins, and metrics of the same name are summed.
 */
import { defined } from "@mycnet/protocols/codec";
import { z } from "zod";
import {
  definePlugin,
  errorFields,
  type HealthReport,
  type HealthSource,
  healthSources,
  type HealthStatus,
  holders,
  type Host,
  live,
  type LiveList,
  type MetricsSource,
  metricsSources,
  type NodeControl,
  nodeControl,
  type NodeHealth,
  type Plugin,
  privatePaths,
  textOf,
} from "../mod.ts";
import { restartCondition } from "./handover.ts";
import { healthCheckMs, HealthLog } from "./health_log.ts";
import { type Recorder, recorders } from "./recorder.ts";

const severity: readonly HealthStatus[] = ["healthy", "degraded", "unhealthy"];

/** Omits the error, which may quote the file: health has more readers than the log. */
const refusedFile: HealthReport = {
  status: "degraded",
  reason: "its configuration file failed to reload, so the next start may fail; see its log",
};

/** Not unhealthy: one database's outage would then fail the readiness probes of all nodes. */
function missingPluginsReport(ids: readonly string[]): HealthReport {
  if (ids.length === 0) return { status: "healthy" };
  const names = ids.map((id) => `"${id}"`).join(", ");
  const reason = `declared plugins do not run yet: ${names}; it keeps trying, see its log`;
  return { status: "degraded", reason };
}

/** Returns the worse of two statuses. */
export function worse(a: HealthStatus, b: HealthStatus): HealthStatus {
  return severity.indexOf(a) >= severity.indexOf(b) ? a : b;
}

/** Combines health reports. A source that throws counts as unhealthy. */
function aggregateHealth(sources: LiveList<HealthSource>): NodeHealth {
  const reports = new Map<string, HealthReport>();
  let status: HealthStatus = "healthy";
  for (const { plugin, value } of sources.entries()) {
    let report: HealthReport;
    try {
      report = value();
    } catch (error) {
      report = { status: "unhealthy", reason: `its health report failed: ${textOf(error)}` };
    }
    const earlier = reports.get(plugin);
    reports.set(plugin, earlier === undefined ? report : mergeReports(earlier, report));
    status = worse(status, report.status);
  }
  const reasons = [...reports]
    .filter(([, it]) => it.status !== "healthy")
    .map(([plugin, it]) => `${plugin}: ${it.reason ?? it.status}`);
  return { status, reasons, reports: Object.fromEntries(reports) };
}

/** Combines two reports of a plugin. It has the worst reasons, and stops a deploy if either does. */
function mergeReports(a: HealthReport, b: HealthReport): HealthReport {
  if (b.status === "healthy") return a;
  if (a.status === "healthy") return b;
  const status = worse(a.status, b.status);
  const worst = [a, b].filter((it) => it.status === status || it.refusesWrites);
  const reasons = new Set(worst.flatMap((it) => it.reason ?? []));
  return {
    status,
    ...reasons.size > 0 && { reason: [...reasons].join("; ") },
    ...a.allowsDeploy && b.allowsDeploy && { allowsDeploy: true },
    ...[a, b].every((it) => it.endsWithRestart || it.allowsDeploy) &&
      (a.endsWithRestart || b.endsWithRestart) && { endsWithRestart: true },
    ...(a.blocksDeploy || b.blocksDeploy) && { blocksDeploy: true },
    ...(a.refusesWrites || b.refusesWrites) && { refusesWrites: true },
  };
}

/**
 * Returns a function that reads health and logs its changes, and calls it regularly. Logging begins
 * with the first such call, because a node that has just started has yet to find its cluster.
 */
function watchHealth(
  host: Host,
  sources: LiveList<HealthSource>,
  own: (timer: Disposable) => unknown,
): () => NodeHealth {
  let log: HealthLog | undefined;
  const read = (): NodeHealth => {
    const health = aggregateHealth(sources);
    log?.observe(health.reports);
    return health;
  };
  own(host.every(healthCheckMs, () => {
    log ??= new HealthLog(host);
    read();
  }));
  return read;
}

function pendingRestart(recorder: Recorder | undefined): Pick<NodeHealth, "pendingRestart"> {
  const keys = recorder?.config.pending?.map(({ key }) => key) ?? [];
  return keys.length === 0 ? {} : { pendingRestart: keys };
}

/** Sums metrics by category and name. A source that throws is skipped and passed to `failed`. */
function aggregateMetrics(
  sources: Iterable<MetricsSource>,
  failed: (error: unknown, category: string) => void,
): Record<string, Record<string, number>> {
  const all = new Map<string, Map<string, number>>();
  for (const { category, read } of sources) {
    try {
      const values = Object.entries(read());
      const sums = all.get(category) ?? new Map<string, number>();
      all.set(category, sums);
      for (const [name, value] of values) sums.set(name, (sums.get(name) ?? 0) + value);
    } catch (error) {
      failed(error, category);
    }
  }
  return Object.fromEntries([...all].map(([name, sums]) => [name, Object.fromEntries(sums)]));
}

/** The state that `createNode` passes to the plugin. */
export type ControlDependencies =
  & Pick<NodeControl, "runtimeVersion" | "startedAt" | "plugins" | "join" | "leave">
  & {
    readonly isReloading: () => boolean;
    readonly isStandalone?: () => boolean;
    /** Returns the node. It is available once the boot has finished. */
    readonly node: () =>
      & { readonly id: string }
      & Pick<
        NodeControl,
        "ready" | "draining" | "leaving" | "supervised" | "drain" | "restart"
      >;
    /** The progress of the application's start. */
    readonly startup?: Pick<NodeControl, "starting" | "booting">;
    /** The node's recent events, logs and configuration changes. */
    readonly recorder?: Recorder;
    /** The configuration file, if any. */
    readonly configPath?: string | undefined;
    /** True while the latest reload of that file has failed. */
    readonly isFileRefused?: () => boolean;
    /** See `Kernel.missing`. */
    readonly missingPlugins?: () => readonly string[];
  };

/** Creates the plugin. Every node runs it. */
export function controlPlugin(facts: ControlDependencies): Plugin<NodeControl> {
  return definePlugin({
    name: "node",
    summary: "The node's health, metrics and shutdown.",
    provides: nodeControl,
    needs: {
      health: live(healthSources),
      holders: live(holders),
      metrics: live(metricsSources),
    },
    config: z.strictObject({}),
    setup: ({ needs, host, contribute, own }): NodeControl => {
      const readHealth = watchHealth(host, needs.health, own);
      if (facts.configPath !== undefined) {
        contribute(privatePaths, facts.configPath);
        contribute(
          healthSources,
          () => facts.isFileRefused?.() ? refusedFile : { status: "healthy" },
        );
      }
      const { missingPlugins } = facts;
      if (missingPlugins) contribute(healthSources, () => missingPluginsReport(missingPlugins()));
      if (facts.recorder !== undefined) contribute(recorders, facts.recorder);
      return {
        runtimeVersion: facts.runtimeVersion,
        startedAt: facts.startedAt,
        get ready() {
          return facts.node().ready;
        },
        get starting() {
          return facts.startup?.starting;
        },
        get booting() {
          return facts.startup?.booting;
        },
        get draining() {
          return facts.node().draining;
        },
        get reloading() {
          return facts.isReloading();
        },
        get standalone() {
          return facts.isStandalone?.() ?? false;
        },
        get leaving() {
          return facts.node().leaving;
        },
        health: () =>
          defined({
            ...readHealth(),
            ...pendingRestart(facts.recorder),
            waitingFor: restartCondition(needs.holders),
          }),
        metrics: () =>
          aggregateMetrics(needs.metrics, (error, category) => {
            host.log.warn("A metrics source failed", { category, ...errorFields(error) });
          }),
        plugins: facts.plugins,
        join: facts.join,
        get supervised() {
          return facts.node().supervised;
        },
        drain: (options) => facts.node().drain(options),
        restart: (reason) => facts.node().restart(reason),
        leave: facts.leave,
      };
    },
  });
}
