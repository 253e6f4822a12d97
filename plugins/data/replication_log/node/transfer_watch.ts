/**
 * Collects the progress of the snapshot transfers that a leaving node waits for, to show it to the
 * operator. Each shard's primary sends its own transfers, so all hosts are polled.
 */
import { decode } from "@mycnet/protocols/codec";
import { z } from "zod";
import { type Host, type Peers, raceTimeout } from "../../../../core/mod.ts";
import type { Channel } from "../hosts/channel.ts";
import { statusType } from "../hosts/host_monitor.ts";
import type { LogHost } from "../hosting/hosted_log.ts";
import type { Transfer } from "../replication/transfer.ts";

/** The pause between two rounds of questions, and the time for an answer, in ms. */
const roundMs = 2000;

const transferSchema = z.lazy(() =>
  z.object({
    log: z.string().max(200),
    shard: z.int(),
    to: z.string().max(100),
    sentBytes: z.number(),
    isFailing: z.boolean(),
  })
);
const answerSchema = z.lazy(() => z.object({ transfers: z.array(transferSchema) }));

/** The dependencies of {@linkcode TransferWatch}. */
export interface TransferWatchDependencies {
  readonly host: Host;
  readonly peers: Peers;
  readonly channel: Channel;
  readonly hosted: ReadonlyMap<string, LogHost>;
}

/** The transfers of this node's logs, on all their hosts. */
export class TransferWatch {
  readonly #dependencies: TransferWatchDependencies;
  #latest: readonly Transfer[] = [];

  constructor(dependencies: TransferWatchDependencies) {
    this.#dependencies = dependencies;
  }

  /** Lists the transfers that this node sends. */
  own(): Transfer[] {
    return [...this.#dependencies.hosted.values()].flatMap(({ placers, replicator }) =>
      placers.flatMap(({ shard }) => replicator.snapshots.transfersOf(shard))
    );
  }

  /** Lists a log's transfers as of the last round. Empty unless {@linkcode follow} runs. */
  of(log: string): Transfer[] {
    return this.#latest.filter((it) => it.log === log);
  }

  /** Asks the hosts until the signal aborts. */
  async follow(signal: AbortSignal): Promise<void> {
    const { host, hosted } = this.#dependencies;
    while (hosted.size > 0) {
      await host.sleep(roundMs, signal).catch(() => {});
      if (signal.aborted) break;
      const others = hosted.values().flatMap(({ records, replicator }) =>
        records.hosts.map((it) => it.node).filter((it) => it !== replicator.self)
      );
      const answers = await Promise.all(
        Array.from(new Set(others), (it) => this.#fetchTransfers(it)),
      );
      this.#latest = [...this.own(), ...answers.flat()];
    }
    this.#latest = [];
  }

  /** Returns a host's transfers, or none if it does not answer. */
  async #fetchTransfers(node: string): Promise<Transfer[]> {
    const { host, peers, channel } = this.#dependencies;
    const link = peers.link(node);
    if (link === undefined) return [];
    using request = channel.request(link, statusType);
    const body = await raceTimeout(host, roundMs, request.answer, () => undefined);
    try {
      return body === undefined ? [] : answerSchema.parse(decode(body)).transfers;
    } catch {
      return [];
    }
  }
}
