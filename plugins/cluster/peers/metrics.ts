/** The traffic and health metrics of a node's links. */
import type { TypeCounters } from "@mycnet/protocols/link";
import {
  type HealthStatistics,
  type Host,
  type MetricFamily,
  type MetricSample,
  type PeerInfo,
  slowdownOf,
} from "../../../core/mod.ts";
import type { LatencyMeter } from "../../shared/network/latency.ts";
import { currentRelease } from "../../shared/node/release.ts";

/** The counters of the category `communication`. */
export interface CommunicationMetrics extends Readonly<Record<string, number>> {
  readonly messages_sent: number;
  readonly messages_received: number;
  readonly bytes_sent: number;
  readonly bytes_received: number;
  readonly connection_errors: number;
  readonly active_connections: number;
}

/** The names in {@linkcode healthMetrics} that are gauges. */
export const healthGauges: readonly string[] = [
  "average_latency_ms",
  "packet_loss_rate",
  "bandwidth_mbps",
];

/**
 * Returns the metrics of the category `health`. @param vitals The health statistics of the linked
 * nodes.
 */
export function healthMetrics(
  checks: { readonly made: number; readonly failed: number },
  routeChanges: number,
  vitals: readonly HealthStatistics[],
): Readonly<Record<string, number>> {
  const sum = (of: (vitals: HealthStatistics) => number) =>
    vitals.reduce((all, it) => all + of(it), 0);
  const count = Math.max(1, vitals.length);
  return {
    health_checks: checks.made,
    failed_health_checks: checks.failed,
    average_latency_ms: sum(({ averageMs = 0 }) => averageMs) / count,
    packet_loss_rate: sum(({ loss }) => loss) / count,
    // The sum of the recently observed bandwidth to all linked nodes.
    bandwidth_mbps: sum(({ bandwidth }) => bandwidth) * 8 / 1e6,
    // Failovers, recoveries and the optimiser's moves.
    route_optimizations: routeChanges,
  };
}

/** The number of error types counted separately. Further types are counted as `other`. */
const maxTypes = 32;

/** Counts by type of error. */
export class ErrorCounts {
  readonly #byType = new Map<string, number>();
  #total = 0;

  get total(): number {
    return this.#total;
  }

  /** Counts one error. `type` must come from a small fixed set, never from a peer. */
  count(type: string): void {
    this.#total++;
    const known = this.#byType.has(type) || this.#byType.size < maxTypes ? type : "other";
    this.#byType.set(known, (this.#byType.get(known) ?? 0) + 1);
  }

  /** The counts by type. */
  entries(): Iterable<readonly [type: string, count: number]> {
    return this.#byType;
  }
}

/** The sources of the labelled metrics. */
export interface NetworkMeasures {
  /** The id of this node. */
  readonly node: string;
  readonly types: TypeCounters;
  readonly latency: LatencyMeter;
  /** Monotonic time in ms. */
  now(): number;
  traffic(): CommunicationMetrics;
  /** Link failures by type. A type may occur several times. */
  errors(): Iterable<readonly [type: string, count: number]>;
  /** The number of link health checks that timed out. */
  failedChecks(): number;
}

/** The reported percentiles, as label and quantile. */
const percentiles: readonly (readonly [label: string, share: number])[] = [
  ["p50", 0.5],
  ["p90", 0.9],
  ["p99", 0.99],
];

/**
 * Returns the labelled network metrics.
 *
 * All are read from counters that the links keep anyway. `networking_message_latency_seconds` is a
 * gauge with a `percentile` label, which cannot be aggregated across nodes.
 * `networking_message_duration_seconds` has the same data as a histogram, which can.
 */
export function networkFamilies(measures: NetworkMeasures): readonly MetricFamily[] {
  const { types, latency } = measures;
  const node_id = measures.node;
  const byType = (way: "sent" | "received"): MetricSample[] =>
    types.counts(way).map(([message_type, value]) => ({
      labels: { node_id, message_type },
      value,
    }));
  const one = (value: number): MetricSample[] => [{ labels: { node_id }, value }];
  return [
    {
      name: "networking_messages_sent_total",
      help: "Messages queued for sending on links, including each stream item.",
      type: "counter",
      read: () => byType("sent"),
    },
    {
      name: "networking_messages_received_total",
      help: "Messages received on links, including each stream item.",
      type: "counter",
      read: () => byType("received"),
    },
    {
      name: "networking_message_latency_seconds",
      help: "Percentiles of request latency over the last 30 to 60 seconds.",
      type: "gauge",
      read: () => {
        const shares = percentiles.map(([, share]) => share);
        const values = latency.percentilesMs(shares, measures.now());
        return percentiles.flatMap(([percentile], at) => {
          const ms = values[at];
          return ms === undefined ? [] : [{ labels: { node_id, percentile }, value: ms / 1000 }];
        });
      },
    },
    {
      name: "networking_message_duration_seconds",
      help: "Latency of unary requests, in seconds.",
      type: "histogram",
      read: () =>
        latency.byType().map(([message_type, value]) => ({
          labels: { node_id, message_type },
          value,
        })),
    },
    {
      name: "networking_connection_errors_total",
      help: "Failed dials, refused or broken links, and rejected connections.",
      type: "counter",
      read: () =>
        Array.from(measures.errors(), ([error_type, value]) => ({
          labels: { node_id, error_type },
          value,
        })),
    },
    {
      name: "networking_active_connections",
      help: "Links that are up or draining.",
      type: "gauge",
      read: () => one(measures.traffic().active_connections),
    },
    {
      name: "networking_bytes_sent_total",
      help: "Bytes sent on links, including handshakes and excluding encryption overhead.",
      type: "counter",
      read: () => one(measures.traffic().bytes_sent),
    },
    {
      name: "networking_bytes_received_total",
      help: "Bytes received on links, including handshakes and excluding encryption overhead.",
      type: "counter",
      read: () => one(measures.traffic().bytes_received),
    },
    {
      name: "networking_health_check_failures_total",
      help: "Link health checks that timed out.",
      type: "counter",
      read: () => one(measures.failedChecks()),
    },
  ];
}

/** This node's release, and that of each linked peer with another one: older ones report none. */
export function releaseFamily(node_id: string, peers: () => readonly PeerInfo[]): MetricFamily {
  return {
    name: "mycnet_release",
    help: "The release of this node, and of each linked member that runs another release.",
    type: "gauge",
    read: () => [
      { labels: { node_id, member: node_id }, value: currentRelease },
      ...peers().flatMap(({ id: member, links, release = currentRelease }) =>
        links.length > 0 && release !== currentRelease
          ? { labels: { node_id, member }, value: release }
          : []
      ),
    ],
  };
}

/** Returns the gauge of `Host.slowdown`. */
export function slowdownFamily(host: Host): MetricFamily {
  return {
    name: "mycnet_cpu_slowdown",
    help: "The factor by which the node stretches its timeouts because it has to wait for the CPU.",
    type: "gauge",
    read: () => [{ labels: {}, value: slowdownOf(host) }],
  };
}
