/** Telemetry: the health reports, metrics and traces that plugins publish. */
import type { TraceContext } from "@mycnet/protocols/frame";
import type { HealthStatus } from "@mycnet/protocols/health";
import { type Capability, capability, type Slot, slot } from "../kernel/plugin.ts";

// Health reports.

export type { HealthStatus };

/** A health report from one source. */
export interface HealthReport {
  /** The health status. */
  readonly status: HealthStatus;
  /**
   * A one-sentence reason, if the status is not healthy. Every member and every admin token sees it,
   * so it must contain no user's key or value.
   */
  readonly reason?: string;
  /** True if the problem is no reason to stop a rolling restart, such as a new type's single copy. */
  readonly allowsDeploy?: boolean;
  /**
   * True if every node that gets this code would have the problem, such as a changed number of
   * shards. It stops a rolling restart, and keeps a starting node's `/readyz` probe at 503.
   */
  readonly blocksDeploy?: boolean;
  /**
   * True if a restart ends the problem, or makes it one that allows a deploy. A rolling restart then
   * does not take it as an excuse for a problem of the new code.
   */
  readonly endsWithRestart?: boolean;
  /**
   * True if the problem makes the cluster refuse writes, and has outlasted an ordinary failover.
   * The cluster's status is then unhealthy. This node's status and probes follow `status` alone.
   */
  readonly refusesWrites?: boolean;
}

/** Returns a health report on each health query. It must be cheap and must not throw. */
export type HealthSource = () => HealthReport;

/** The slot to which plugins contribute their health reports. */
export const healthSources: Slot<HealthSource> = slot("health.sources");

/** The health of a node: its worst status, and all individual reports. */
export interface NodeHealth {
  /** The worst status among the reports. */
  readonly status: HealthStatus;
  /** The reasons of all reports that are not healthy, each prefixed with the plugin id. */
  readonly reasons: readonly string[];
  /** All reports, by plugin id. */
  readonly reports: Readonly<Record<string, HealthReport>>;
  /**
   * What the node has yet to do before it or another node can stop without an outage, such as
   * `'to bring the copies of "cart" in sync'`. It serves meanwhile, so `status` may be healthy.
   */
  readonly waitingFor?: string;
  /** The keys of changed settings that wait for a restart, if any. They do not affect `status`. */
  readonly pendingRestart?: readonly string[];
}

// Metrics: counters and gauges by category, and labelled metric families.

/** One plugin's metrics in a category, collected on demand. */
export interface MetricsSource {
  /** The category, e.g. `topology`, `communication`, `load_balancer`, `failover` or `health`. */
  readonly category: string;
  /** The names that are gauges. All others are counters. */
  readonly gauges?: readonly string[];
  /** Returns values by snake_case name. Values of one name from several sources are summed. */
  read(): Readonly<Record<string, number>>;
}

/** The slot to which plugins contribute metrics. */
export const metricsSources: Slot<MetricsSource> = slot("metrics.sources");

/** A Prometheus-style histogram with cumulative buckets. */
export interface HistogramValue {
  /** The buckets' upper bounds, ascending and without infinity. */
  readonly bounds: readonly number[];
  /** The number of observations less than or equal to each bound. */
  readonly cumulative: readonly number[];
  /** The total number of observations. */
  readonly count: number;
  /** The sum of all observations. */
  readonly sum: number;
}

/** One sample of a metric family. */
export interface MetricSample {
  /** The labels that identify the sample. The contributor must bound their cardinality. */
  readonly labels: Readonly<Record<string, string>>;
  /** A histogram value in a histogram family, otherwise a number. */
  readonly value: number | HistogramValue;
}

/** A labelled metric with its full name, collected on demand. */
export interface MetricFamily {
  /** The Prometheus name, e.g. `networking_messages_sent_total`. Use base units: seconds, bytes. */
  readonly name: string;
  /** A one-sentence description. */
  readonly help: string;
  /** The Prometheus metric type. */
  readonly type: "counter" | "gauge" | "histogram";
  /** Returns the current samples. Those with equal labels from several contributors are summed. */
  read(): Iterable<MetricSample>;
}

/** The slot to which plugins contribute labelled metrics. */
export const metricFamilies: Slot<MetricFamily> = slot("metrics.families");

// Tracing: spans around calls and messages between nodes. The tracer is optional. Without one, a
// call's trace context still propagates to its nested calls (plugins/shared/calls/tracing.ts).

/** The operation that a span describes. */
export interface TracedWork {
  /** The span kind: `client` and `server` for requests, `consumer` for one-way messages, jobs and workflow steps. */
  readonly kind: "client" | "server" | "consumer";
  /** The service name, or `"messenger"` for named messages. */
  readonly service: string;
  /** The method or message name. */
  readonly method: string;
  /** The queue or topic of a `consumer` span. Default: `method`. */
  readonly destination?: string;
  /** The remote node, if known when the span starts. */
  readonly peer?: string;
}

/** The attributes of a span or span event. */
export type SpanFields = Readonly<Record<string, string | number | boolean>>;

/** An active span. Its methods never throw, and do nothing after `end`. */
export interface Span {
  /** The trace context to propagate, so that remote spans become children of this one. */
  readonly context: TraceContext;
  /** Records an event, such as a failed attempt. */
  event(name: string, fields?: SpanFields): void;
  /** Sets attributes on the span. */
  set(fields: SpanFields): void;
  /** Runs `work` with this span as the active span, including in its async continuations. */
  run(work: () => void): void;
  /** Ends the span, marking it as failed if `failure` is given. */
  end(failure?: { readonly code: string; readonly message: string }): void;
}

/** Records spans for distributed tracing. */
export interface Tracer {
  /** False if tracing is off, so the tracer is never called. Constant while the plugin runs. */
  readonly active: boolean;
  /**
   * Starts a span. A `client` span is a child of the active span, or else of `parent`. Other kinds
   * are always children of `parent`. A span without a parent starts a new trace.
   * @returns undefined to record no span; `parent` is then propagated unchanged.
   */
  begin(work: TracedWork, parent: TraceContext | undefined): Span | undefined;
  /** Runs `work` with no active span, e.g. in a socket callback that inherited one. */
  apart(work: () => void): void;
  /** Returns the trace context of the active span, if any. */
  current(): TraceContext | undefined;
}

/** The capability token of {@linkcode Tracer}. */
export const tracer: Capability<Tracer> = capability("tracer");
