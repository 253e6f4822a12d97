/**
 * Hosts the queues' shards on a full node. It starts an engine for each shard whose primary the
 * node is, reports their health and metrics, and detects the workers that have crashed.
 */
import { shardOfKey } from "@mycnet/protocols/replication";
import { dialUnanswered, type MetricFamily, peerDown } from "../../../../core/mod.ts";
import { groupOf } from "../../../shared/shards/placement.ts";
import { BatchSize, type JobBatch } from "../../shared/jobs.ts";
import type { EngineShard, HostEngine } from "../../shards/engines/engine.ts";
import { listCulprits } from "../../../shared/calls/suspects.ts";
import { queueBundling } from "../state/jobs.ts";
import { repairQueues } from "../state/repair.ts";
import { queuesType, shardCount } from "../requests/wire.ts";
import { type EngineDependencies, QueueEngine, type StageContext } from "./engine.ts";
import type { HostedQueue } from "./hosted_queue.ts";
import { queueCounters, queueGauges } from "./metrics.ts";
import { UnfinishedAttempts } from "./unfinished_attempts.ts";

/** How long a worker whose link has broken gets to link again, or to accept a dial, in ms. */
const relinkMs = 250;

/** The queues whose primary this node is. */
export class QueueHost {
  readonly attempts: UnfinishedAttempts;
  readonly #dependencies: EngineDependencies;
  readonly #engines = new Map<number, QueueEngine>();

  constructor(dependencies: EngineDependencies) {
    this.#dependencies = dependencies;
    this.attempts = new UnfinishedAttempts(dependencies.host);
  }

  /** Hosts the shards until disposed. */
  host(hostEngine: HostEngine): AsyncDisposable {
    // A transaction's jobs are one session, so that transactions do not lock the queue.
    const stage = async (sent: JobBatch, context: StageContext) => {
      const shard = shardOfKey(groupOf(context.key), shardCount);
      const { settings, jobs } = await this.#engines.get(shard)!.admit(context, sent);
      const batch = { settings, jobs: [...context.state.jobs, ...jobs] };
      new BatchSize().add(batch.jobs); // Throws if the transaction's jobs are too large together.
      context.state = batch;
    };
    const owned = new AsyncDisposableStack();
    owned.use(hostEngine(queuesType(), {
      start: (shard) => this.#start(shard),
      newWork: ["add", "submit", "stage"],
      bundling: queueBundling,
      repair: repairQueues,
      transactions: { create: () => ({ jobs: [] }), call: stage },
    }));
    const { signal } = owned.adopt(new AbortController(), (it) => it.abort());
    owned.use(
      this.#dependencies.host.on(
        peerDown,
        ({ peer }) => void this.#probeWorker(peer.id, signal).catch(() => {}),
      ),
    );
    return owned;
  }

  /** Why this node cannot run a queue, if it cannot. */
  get problem(): string | undefined {
    return this.#queues().find((it) => it.problem !== undefined)?.problem;
  }

  /** Why some jobs cannot run, although this node is healthy. */
  get warning(): string | undefined {
    for (const it of this.#queues()) {
      const hasUnreadableJobs = Object.keys(it.queue.meta.unread).length > 0;
      if (!hasUnreadableJobs) continue;
      return `jobs of the queue "${it.name}" wait for a version of the worker that can read them; ` +
        `see \`mycnet queues list ${it.name} waiting\``;
    }
    const names = this.#queues()
      .filter(({ queue }) => queue.meta.setAside?.some((id) => queue.isSetAside(id)))
      .map((it) => it.name);
    if (names.length === 0) return undefined;
    const queues = listCulprits(names.map((it) => `"${it}"`));
    return `jobs of ${queues} that keep killing or blocking their worker are set aside; ` +
      `see \`mycnet queues list ${names[0]} failed\`, \`retry\` and \`cancel\``;
  }

  metrics(): MetricFamily[] {
    const statuses = () => [...this.#engines.values()].flatMap((it) => it.statuses());
    const hostedQueues = () => this.#queues().filter((it) => it.exists).map((it) => it.name);
    return [...queueGauges(statuses), ...queueCounters(this.#dependencies.counts, hostedQueues)];
  }

  #start(shard: EngineShard): QueueEngine {
    const engine = new QueueEngine(this.#dependencies, shard);
    this.#engines.set(shard.number, engine);
    this.attempts.follow(shard, () => engine.statuses().some((it) => it.counts.running > 0));
    shard.signal.addEventListener("abort", () => this.#engines.delete(shard.number));
    return engine;
  }

  #queues(): HostedQueue[] {
    return [...this.#engines.values()].flatMap((it) => [...it.queues.values()]);
  }

  /**
   * Finds out whether a worker whose link broke has crashed, so that its jobs need not wait for the
   * silence timeout. A dial to an ended process is refused at once. A dial to a blocked process or
   * a silent machine takes longer, and such a worker keeps its jobs.
   */
  async #probeWorker(node: string, signal: AbortSignal): Promise<void> {
    const { host, peers } = this.#dependencies;
    if (!this.#queues().some((it) => it.workers.nodes.includes(node))) return;
    let isRefused = false;
    using _dials = host.on(dialUnanswered, (dialled) => {
      if (dialled === node) isRefused = true;
    });
    peers.connect(node, { signal }).catch(() => {});
    await host.sleep(relinkMs, signal);
    if (!isRefused || peers.link(node) !== undefined) return;
    for (const it of this.#queues()) it.workers.lose(node);
  }
}
