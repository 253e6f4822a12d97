/**
 * The history of one session type on one host.
 *
 * Every shard must start recording when a deploy adds `history`, even one whose primary still runs
 * the old code. So a host that declares a history sends its retention to all shards. This file also
 * starts the history of each shard that this node leads, and reports lagging consumers.
 */
import {
  backOff,
  forEachConcurrently,
  type MetricFamily,
  withoutCallContext,
} from "../../../../core/mod.ts";
import { joinProblems } from "../../../shared/node/join_problems.ts";
import type { ConsumerStatus } from "../../../shared/views/application_status.ts";
import type { SessionType } from "../handlers/session_type.ts";
import type { SessionPrimary } from "../primary/session_runner.ts";
import type { HostedFeature, TypeContext } from "../../shards/primary/feature.ts";
import type { HostFacts } from "../../shards/requests/requests.ts";
import type { OpenShards } from "../../shards/requests/type_shards.ts";
import type { ShardCopy } from "../../shards/store/mod.ts";
import type { HistoryPrimary } from "./history_primary.ts";
import type { HistoryShards } from "./requests.ts";
import { changeRows } from "./rows.ts";
import { missedDeletionsPart } from "./missed_deletions.ts";
import { ShardConsumers } from "./shard_consumers.ts";
import { declaredRetentionMs, ShardHistory } from "./shard_history.ts";
import { mergeConsumers } from "./status.ts";
import { Trimmer } from "./trimmer.ts";

const concurrentShards = 16;
const retries = { initial: 20, cap: 1000, least: 0.5 };
/** The lag from which health names a consumer, in ms. */
const maxLagMs = 5 * 60_000;
/** How long an estimate of the size is used, in ms. */
const estimateMs = 5000;

/**
 * Exists for each hosted type, since the shards may keep a history that this code does not declare.
 */
export class TypeHistory implements HostedFeature<HistoryPrimary> {
  readonly type: SessionType;
  readonly #open: OpenShards<HistoryShards>;
  readonly #context: TypeContext<HistoryPrimary>;
  readonly #stopped = new AbortController();
  /** True until this host begins to send its declared retention to the shards. */
  #mustSendRetention: boolean;
  #estimate = { bytes: 0, atMs: -Infinity };

  constructor(
    type: SessionType,
    context: TypeContext<HistoryPrimary>,
    open: OpenShards<HistoryShards>,
  ) {
    this.type = type;
    this.#open = open;
    this.#context = context;
    this.#mustSendRetention = declaredRetentionMs(type) > 0;
  }

  /** The consumers, as the shards that this node leads see them. */
  get consumers(): ConsumerStatus[] {
    return mergeConsumers(this.#context.primaries().flatMap((it) => it.consumers.status()));
  }

  /** The estimated size of the changes in this node's copies on disk. */
  get diskBytes(): number {
    const { host, definition } = this.type;
    if (definition.session.durability === "memory") return 0;
    if (host.now() - this.#estimate.atMs >= estimateMs) {
      const bytes = this.#context.copies().reduce((sum, it) => sum + estimateOf(it), 0);
      this.#estimate = { bytes, atMs: host.now() };
    }
    return this.#estimate.bytes;
  }

  /** Says that a consumer is far behind. */
  get warning(): string | undefined {
    const { name } = this.type;
    const late = this.consumers.filter((it) => it.lagMs > maxLagMs || it.state === "outdated");
    return late.length === 0 ? undefined : joinProblems(late.map((it) => delayOf(name, it)));
  }

  get facts(): Partial<HostFacts> {
    return { declaresHistory: this.type.definition.session.history !== undefined };
  }

  /** Aborts when the type is no longer hosted. */
  get signal(): AbortSignal {
    return this.#stopped.signal;
  }

  /** Starts the history, its consumers and its trimming on a shard that this node now leads. */
  lead(primary: SessionPrimary): HistoryPrimary {
    const history = new ShardHistory(primary.type, primary.term);
    const consumers = new ShardConsumers(history);
    primary.term.add(missedDeletionsPart(history, consumers));
    new Trimmer(history).start();
    return { ...primary, history, consumers };
  }

  /** Sends the declared retention, as soon as the type has shards. */
  review(): void {
    if (!this.#mustSendRetention || !this.#context.isPlaced()) return;
    this.#mustSendRetention = false;
    void withoutCallContext(() => this.#sendRetention());
  }

  [Symbol.dispose](): void {
    this.#stopped.abort();
  }

  /** Retries until every shard has confirmed the retention, or the type is no longer hosted. */
  async #sendRetention(): Promise<void> {
    const { signal } = this.#stopped;
    const input = { retentionMs: declaredRetentionMs(this.type) };
    const confirmed = new Set<number>();
    for (let waits = 0; !signal.aborted; waits++) {
      await backOff(this.type.host, retries, waits, signal);
      const shards = await this.#open(this.type.name, { signal, isOnce: true }).catch(() => {});
      if (!shards) continue;
      await forEachConcurrently(
        shards.all.filter((it) => !confirmed.has(it)),
        concurrentShards,
        async (shard) => {
          // A shard that does not answer reports that itself.
          await shards.ask(shard, "keepHistory", input).then(() => confirmed.add(shard), () => {});
        },
      );
      if (confirmed.size >= shards.all.length) return;
    }
  }
}

function delayOf(type: string, { name, state, lagMs }: ConsumerStatus): string {
  const problem = state === "outdated"
    ? "has missed changes"
    : `is ${Math.floor(lagMs / 60_000)} minutes behind`;
  return `the consumer "${name}" of "${type}" ${problem}; if no node is meant to run it, ` +
    `run \`mycnet sessions drop-consumer ${type} ${name}\``;
}

function estimateOf(copy: ShardCopy): number {
  try {
    return copy.estimateBytes(changeRows(0));
  } catch {
    return 0; // The copy reports its damage itself.
  }
}

/** Returns the gauge of the consumers' lag. */
export function lagMetric(histories: () => readonly TypeHistory[]): MetricFamily {
  return {
    name: "mycnet_sessions_consumer_lag_seconds",
    help:
      "The age of the oldest change that a consumer has not handled, in the shards that this node leads.",
    type: "gauge",
    read: () =>
      histories().flatMap(({ type, consumers }) =>
        consumers.map((it) => ({
          labels: { type: type.name, consumer: it.name },
          value: it.lagMs / 1000,
        }))
      ),
  };
}
