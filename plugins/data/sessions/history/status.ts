/** Combines what the shards know of their histories and consumers. */
import type { ReplicationLog } from "../../../../core/mod.ts";
import type {
  ApplicationSource,
  ConsumerStatus,
} from "../../../shared/views/application_status.ts";
import type { OpenShards, ShardsOptions } from "../../shards/requests/type_shards.ts";
import type { HistoryShards, HistoryStatus } from "./requests.ts";

/** The worst first. */
const states: readonly ConsumerStatus["state"][] = ["outdated", "listing", "following"];

/** Merges the statuses that the shards have of each consumer, by taking the worst state and lag. */
export function mergeConsumers(all: readonly ConsumerStatus[]): ConsumerStatus[] {
  return Array.from(Map.groupBy(all, (it) => it.name).values(), (shards) => ({
    ...shards[0],
    state: states.find((state) => shards.some((it) => it.state === state))!,
    lagMs: Math.max(...shards.map((it) => it.lagMs)),
    failure: shards.find((it) => it.failure !== undefined)?.failure,
  }));
}

/**
 * Returns the status of a type's history, from all its shards.
 * @param showsErrors true only for a caller that may read states, because errors may quote them.
 */
export async function statusOf(shards: HistoryShards, showsErrors = false): Promise<HistoryStatus> {
  const all = await shards.askAll("historyStatus", null);
  const consumers = mergeConsumers(all.flatMap((it) => it.consumers));
  const hint =
    `is failing; \`mycnet sessions consumers ${shards.type}\` shows why, with the operate scope`;
  return {
    retentionMs: Math.max(...all.map((it) => it.retentionMs)),
    bytes: all.reduce((sum, it) => sum + (it.bytes ?? 0), 0),
    consumers: consumers.map((it) =>
      showsErrors || it.failure === undefined ? it : { ...it, failure: hint }
    ),
  };
}

/** Returns the part of `mycnet status` about histories and their consumers. */
export function historySource(
  log: ReplicationLog,
  open: OpenShards<HistoryShards>,
): ApplicationSource {
  const historyOf = async (type: string, options: ShardsOptions) => {
    const shards = await open(type, options);
    // This fails for a log without sessions, and for a shard that is down. The status shows the
    // latter.
    const first = await shards.ask(0, "historyStatus", null).catch(() => undefined);
    return first?.retentionMs ? [{ type, ...await statusOf(shards) }] : [];
  };
  return {
    part: "sessions",
    async read({ signal, timeout }) {
      const types = (await log.status()).filter((it) => !it.name.startsWith("mycnet."));
      const options = { signal, timeoutMs: timeout / 2 };
      const all = (await Promise.all(types.map((it) => historyOf(it.name, options)))).flat();
      if (all.length === 0) return {};
      const histories = all.map(({ type, retentionMs, bytes = 0 }) => ({
        type,
        retentionMs,
        bytes,
      }));
      const consumers = all.flatMap(({ type, consumers }) =>
        consumers.map((it) => ({ type, ...it }))
      );
      return consumers.length === 0 ? { histories } : { histories, consumers };
    },
  };
}
