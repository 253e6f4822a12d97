/** Counts the calls that this node has routed, by rule and destination. */
import type { NodeGroup } from "@mycnet/protocols/balancing";
import type { MetricFamily } from "../../../../core/mod.ts";

/** One series of the metric. */
export interface RuleCount {
  readonly labels: {
    readonly service: string;
    readonly rule: string;
    readonly destination: string;
  };
  calls: number;
}

/** Above this, the oldest series is dropped: renamed rules leave theirs behind. */
const maxSeries = 10_000;

/** The series of `mycnet_routing_calls_total`. They outlast changes of the rules. */
export class RuleCounts {
  readonly #series = new Map<string, RuleCount>();

  /** Returns the counter of a group. */
  of(service: string, { rule, label: destination }: NodeGroup): RuleCount {
    const key = `${service} ${rule} ${destination}`;
    const count = this.#series.get(key) ?? { labels: { service, rule, destination }, calls: 0 };
    this.#series.delete(key);
    this.#series.set(key, count);
    if (this.#series.size > maxSeries) this.#series.delete(this.#series.keys().next().value!);
    return count;
  }

  /** Returns the metric. */
  family(nodeId: string): MetricFamily {
    return {
      name: "mycnet_routing_calls_total",
      help: "Calls that this node routed under routing rules, by rule and destination.",
      type: "counter",
      read: () =>
        [...this.#series.values()].map(({ labels, calls }) => ({
          labels: { node_id: nodeId, ...labels },
          value: calls,
        })),
    };
  }
}
