/**
 * The node as its own plugins see it: facts, and sums over what all plugins
 * contribute. Health is the worst report; metrics of one name are added.
 */
import { textOf } from "@mycnet/protocols/text";
import { z } from "zod";
import { type NodeControl, nodeControl, privatePaths } from "../contracts/node.ts";
import {
  type HealthReport,
  type HealthSource,
  healthSources,
  type HealthStatus,
  type MetricsSource,
  metricsSources,
  type NodeHealth,
} from "../contracts/telemetry.ts";
import { errorFields } from "../kernel/host.ts";
import { definePlugin, live, type LiveList, type Plugin } from "../kernel/plugin.ts";
import { type Recorder, recorders } from "./recorder.ts";

const severity: readonly HealthStatus[] = ["healthy", "degraded", "unhealthy"];

/** Without the mistake itself, which may quote the file: more may read health than logs. */
const refusedFile: HealthReport = {
  status: "degraded",
  reason: "its configuration file failed to reload, so the next start may fail; see its log",
};

/** The worse of two. */
export function worse(a: HealthStatus, b: HealthStatus): HealthStatus {
  return severity.indexOf(a) >= severity.indexOf(b) ? a : b;
}

/** Adds reports up. A source that throws is itself an unhealthy report. */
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
    if (earlier === undefined || worse(earlier.status, report.status) !== earlier.status) {
      reports.set(plugin, report);
    }
    status = worse(status, report.status);
  }
  const reasons = [...reports]
    .filter(([, it]) => it.status !== "healthy")
    .map(([plugin, it]) => `${plugin}: ${it.reason ?? it.status}`);
  return { status, reasons, reports: Object.fromEntries(reports) };
}

/** Adds metrics up by category and name. A source that throws is left out and told to `failed`. */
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

/** What only createNode knows. */
export type ControlFacts =
  & Pick<NodeControl, "runtimeVersion" | "startedAt" | "plugins" | "join" | "leave">
  & {
    readonly isReloading: () => boolean;
    /** The node itself, from the end of its boot on. */
    readonly node: () => Pick<
      NodeControl,
      "ready" | "draining" | "leaving" | "supervised" | "drain" | "restart"
    >;
    /** How far the application has started. */
    readonly startup?: Pick<NodeControl, "starting" | "booting">;
    /** What it remembers of itself. */
    readonly recorder?: Recorder;
    /** The file that declares the node, if one does. */
    readonly configPath?: string | undefined;
    /** True while that file says something that the node could not take over. */
    readonly isFileRefused?: () => boolean;
  };

/** The plugin over those facts; always present. */
export function controlPlugin(facts: ControlFacts): Plugin<NodeControl> {
  return definePlugin({
    name: "node",
    summary: "The node's health, metrics and shutdown.",
    provides: nodeControl,
    needs: { health: live(healthSources), metrics: live(metricsSources) },
    config: z.strictObject({}),
    setup: ({ needs, host, contribute }): NodeControl => {
      if (facts.configPath !== undefined) {
        contribute(privatePaths, facts.configPath);
        contribute(
          healthSources,
          () => facts.isFileRefused?.() ? refusedFile : { status: "healthy" },
        );
      }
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
        get leaving() {
          return facts.node().leaving;
        },
        health: () => aggregateHealth(needs.health),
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
