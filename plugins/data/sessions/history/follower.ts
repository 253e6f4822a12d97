/**
 * Runs consumers of the change feed on the node that was elected for them.
 *
 * A consumer continues from the progress that the shards have stored. If it has none, or has missed
 * changes, it starts with a listing, which delivers all sessions. A `Feed` does the reading. This
 * file starts one again whenever it ends, hands the progress over at a stop, and reports health.
 *
 * A feed ends in one of three ways:
 *
 * | cause                  | then                                                            |
 * |------------------------|-----------------------------------------------------------------|
 * | `restart`              | this node starts a new listing, and stores no progress          |
 * | `resign`               | it stores its progress, and lets another node run the consumer  |
 * | a lost election, stop  | it stores its progress, if the shards still accept that         |
 */
import {
  abortSafely,
  anySignal,
  backOff,
  type Consumer,
  errorFields,
  type HealthReport,
  healthSources,
  holders,
  type Leadership,
  metricFamilies,
  MycnetError,
  raceTimeout,
  RateLimitedLogger,
  type RunningWork,
  type SessionDefinition,
  textOf,
} from "../../../../core/mod.ts";
import { joinProblems } from "../../../shared/node/join_problems.ts";
import { QuiesceState } from "../../../shared/node/running_work.ts";
import { layoutId, layoutsOf } from "../../../shared/shards/layout.ts";
import type { OpenShards } from "../../shards/requests/type_shards.ts";
import { claimShards, type ShardClaims } from "./claims.ts";
import { clusterInstanceId } from "./cluster_instance.ts";
import { Feed, isFaultOfNode, maxRetries, retries } from "./feed.ts";
import type { LossCounts } from "./feed_losses.ts";
import type { Failure } from "./problems.ts";
import type { ConsumerClaim, HistoryShards } from "./requests.ts";
import type { HistoryScope } from "./scope.ts";

/** How long a consumer that stops tries to store its positions, in ms. */
const handoverMs = 2000;
/** How long a replaced node tries to report the keys that it has written late, in ms. */
const redeliveryMs = 60 * 60_000;
/** A consumer may start before its type is hosted, so its first attempts fail quietly. */
const quietAttempts = 6;
/** How long a node that has resigned still reports its failure, in ms. It may be elected again. */
const resignedMs = 10_000;

/** A consumer that this node runs. */
interface Running {
  readonly definition: SessionDefinition;
  readonly consumer: Consumer;
  readonly claim: ConsumerClaim;
  /** Gives up the election, so that another node runs the consumer. */
  readonly resign: () => void;
  failures: number;
  /** True if it needs a new listing instead of its stored progress. */
  mustRestart: boolean;
  /** The counts of crashes with which its previous feed on this node has ended. */
  knownLosses: LossCounts;
  /** Its feed, or why that cannot start. */
  state: Partial<Pick<Feed, "failure" | "isFlowing" | "remedy" | "busyUntilMs">>;
}

/** The consumers of one node. */
export class Follower {
  readonly #scope: HistoryScope;
  readonly #open: OpenShards<HistoryShards>;
  readonly #log: RateLimitedLogger;
  readonly #quiescing = new QuiesceState();
  #clusterId: string | undefined;
  readonly #running = new Map<Consumer, Running>();

  constructor(scope: HistoryScope, open: OpenShards<HistoryShards>) {
    this.#scope = scope;
    this.#open = open;
    this.#log = new RateLimitedLogger(scope.host);
    scope.contribute(healthSources, () => this.#health());
    scope.contribute(holders, {
      stage: "work",
      holdings: () => [],
      quiesce: (signal, wait) => {
        this.#quiescing.add(signal, wait);
        return () => this.#runningBatches();
      },
    });
    scope.contribute(metricFamilies, {
      name: "mycnet_sessions_consumer_failures_total",
      help:
        "Failed attempts of a consumer to read or handle changes, since this node began to run it.",
      type: "counter",
      read: () =>
        Array.from(this.#running.values(), (it) => ({ labels: labelsOf(it), value: it.failures })),
    });
  }

  /** Runs a consumer until this node's leadership ends. See `Sessions.follow`. */
  async follow(
    definition: SessionDefinition,
    consumer: Consumer,
    leadership: Leadership,
  ): Promise<void> {
    const { host, needs } = this.#scope;
    const resigned = new AbortController();
    const signal = anySignal(leadership.signal, this.#scope.signal, resigned.signal);
    const previous = this.#running.get(consumer);
    const claim = { name: consumer.name, node: needs.identity.self.id, epoch: leadership.epoch };
    const running: Running = {
      definition,
      consumer,
      claim,
      resign: () =>
        abortSafely(resigned, undefined, (error) => this.#noteFailure(running, { error })),
      failures: previous?.failures ?? 0,
      mustRestart: previous?.mustRestart ?? false,
      knownLosses: new Map(),
      state: { failure: previous?.state.failure, remedy: previous?.state.remedy },
    };
    this.#running.set(consumer, running);
    for (let attempts = 0; !signal.aborted; attempts++) {
      try {
        await this.#runFeed(running, signal);
        attempts = 0;
      } catch (error) {
        if (attempts >= quietAttempts && !signal.aborted) {
          running.state = { failure: textOf(error) };
          this.#noteFailure(running, { error });
        }
        if (attempts >= maxRetries && isFaultOfNode(error)) running.resign();
      }
      await backOff(host, retries, attempts, signal);
    }
    const forget = (): void => {
      if (this.#running.get(consumer) === running) this.#running.delete(consumer);
    };
    if (resigned.signal.aborted) host.after(resignedMs, forget);
    else forget();
  }

  /** Returns when the consumer stops or has to start again. */
  async #runFeed(running: Running, stopped: AbortSignal): Promise<void> {
    const { host, needs } = this.#scope;
    const type = running.definition.name;
    const outdated = new AbortController();
    const signal = anySignal(stopped, outdated.signal);
    const shards = await this.#open(type, { signal });
    const onFailure = (failure: Failure): void => this.#noteFailure(running, failure);
    const restart = (): void => {
      if (signal.aborted) return;
      running.mustRestart = true;
      abortSafely(outdated, undefined, (error) => onFailure({ error }));
    };
    const routes = needs.log.routes(type);
    using _layout = routes.onChange(() => {
      if (layoutId(layoutsOf(routes).layout) !== shards.layout) restart();
    });
    const stored = running.mustRestart ? undefined : await claimShards(shards, running.claim);
    const claims = stored ?? await this.#startListing(running, shards);
    // The type may have been created again while the claims were waiting.
    const { count, layout } = await this.#open(type, { signal });
    if (count !== shards.count || layout !== shards.layout) return restart();
    const isFromStart = stored === undefined;
    const feed = new Feed({
      ...running,
      host,
      suspects: needs.suspects,
      shards,
      claims,
      signal,
      isFromStart,
      onFailure,
      mayStart: (timeoutMs) => this.#quiescing.mayStart(timeoutMs),
      restart,
      clusterId: () => this.#readClusterId(signal),
      onSetAside: (key, cause) => this.#noteSetAside(running, key, cause),
    });
    running.state = feed;
    await feed.run();
    await this.#handOver(running, feed);
  }

  /** Leaves to the next feed what an ended one knows: its last keys, losses and positions. */
  async #handOver(running: Running, feed: Feed): Promise<void> {
    const { host } = this.#scope;
    const redelivered = this.#redeliver(running, feed).catch((error) => {
      if (this.#scope.signal.aborted) return;
      host.log.warn("A former consumer could not report its last keys, which may be outdated.", {
        ...labelsOf(running),
        ...errorFields(error),
        remedy: "Run `mycnet sessions drop-consumer` to list all sessions again.",
      });
    });
    running.knownLosses = feed.lossCounts;
    if (running.mustRestart) return;
    // Storing the last positions keeps the next node from repeating changes. The shards are opened
    // again, because the feed's signal has aborted.
    const shards = await this.#open(running.definition.name, { timeoutMs: handoverMs });
    const stores = feed.shards.filter((it) => it.cursor !== undefined)
      .map((it) => shards.ask(it.number, "acknowledge", feed.progressOf(it)));
    const settled = Promise.allSettled([...stores, redelivered]);
    await raceTimeout<unknown>(host, handoverMs, settled, () => {});
  }

  /**
   * Has the last keys of an ended feed delivered again. Its callback may have written them late,
   * over the newer states that its successor has written.
   */
  async #redeliver({ definition, claim: { name, epoch } }: Running, feed: Feed): Promise<void> {
    await feed.lastCallback;
    const written = feed.shards.flatMap((it) => [...it.unconfirmed]);
    if (written.length === 0) return;
    const { signal } = this.#scope;
    const shards = await this.#open(definition.name, { signal, timeoutMs: redeliveryMs });
    // The keys are grouped again, because the type may have been resharded since.
    const byShard = Map.groupBy(written, (it) => shards.shardOf(it));
    await Promise.all(
      Array.from(byShard, ([shard, keys]) => shards.ask(shard, "redeliver", { name, epoch, keys })),
    );
  }

  async #readClusterId(signal: AbortSignal): Promise<string> {
    const { host, needs: { engines: [engine] } } = this.#scope;
    if (engine === undefined) throw new MycnetError("closed", "this node is stopping or reloading");
    this.#clusterId ??= await clusterInstanceId(host, engine, signal);
    return this.#clusterId;
  }

  async #startListing(running: Running, shards: HistoryShards): Promise<ShardClaims> {
    const { host } = this.#scope;
    host.log.info("A consumer starts with a listing of all sessions.", labelsOf(running));
    const started = await claimShards(shards, { ...running.claim, listing: host.id() });
    running.mustRestart = false;
    return started!;
  }

  #noteFailure(running: Running, { error, blame }: Failure): void {
    running.failures++;
    const fields = { ...labelsOf(running), ...errorFields(error) };
    if (blame === undefined) {
      this.#log.say("warn", "A consumer of changes has failed; retrying.", fields);
      return;
    }
    this.#log.say("warn", "A consumer of changes fails at one key; retrying.", {
      ...fields,
      ...blame,
    });
  }

  #noteSetAside(running: Running, key: string, cause: unknown): void {
    running.failures++;
    this.#log.say("warn", "A consumer of changes has set a key aside, and will try it again.", {
      ...labelsOf(running),
      ...errorFields(cause),
      key,
    });
  }

  #runningBatches(): RunningWork[] {
    const nowMs = this.#scope.host.now();
    return [...this.#running.values()].flatMap(({ consumer: { name }, state: { busyUntilMs } }) =>
      busyUntilMs === undefined ? [] : { kind: "callback", name, leftMs: busyUntilMs - nowMs }
    );
  }

  #health(): HealthReport {
    const troubled = [...this.#running.values()].filter((it) => it.state.failure !== undefined);
    if (troubled.length === 0) return { status: "healthy" };
    // A consumer that still flows only lacks some keys, so it is named last.
    const stuck = troubled.filter((it) => !it.state.isFlowing);
    const incomplete = troubled.filter((it) => it.state.isFlowing);
    const reason = joinProblems([...stuck, ...incomplete].map(problemOf));
    return { status: "degraded", reason, allowsDeploy: true };
  }
}

/**
 * Describes a problem without its error or key. Those may be private, and health is often public.
 */
function problemOf({ definition, consumer, state }: Running): string {
  const subject = `the consumer "${consumer.name}" of "${definition.name}"`;
  if (state.isFlowing) return `${subject} is incomplete: ${state.failure}`;
  if (state.remedy === undefined) return `${subject} fails; this node's log has the error`;
  return `${subject} fails at a key, which this node's log names. ${state.remedy}`;
}

function labelsOf({ definition, consumer }: Running): { type: string; consumer: string } {
  return { type: definition.name, consumer: consumer.name };
}
