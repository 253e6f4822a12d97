/** Runs a consumer on the node that was elected for it, and starts again when it has missed changes. */
import {
  abortSafely,
  anySignal,
  backOff,
  codeOf,
  type Consumer,
  errorFields,
  type HealthReport,
  healthSources,
  type Leadership,
  metricFamilies,
  raceTimeout,
  RateLimitedLogger,
  type SessionDefinition,
  textOf,
} from "../../../../core/mod.ts";
import type { TypeShards } from "../../../shared/backup/shard_requests.ts";
import type { ConsumerClaim } from "../../../shared/shards/history_requests.ts";
import type { OpenClient } from "../data/client.ts";
import { untilFinalized } from "../data/finalized.ts";
import type { SessionsScope } from "../plugin.ts";
import { claimShards, type ShardClaims } from "./claims.ts";
import { Feed, isFaultOfNode, maxRetries, retries } from "./feed.ts";

/** How long a consumer that stops tries to store its positions, in ms. */
const handoverMs = 2000;
/** A consumer may start before its type is hosted, so its first attempts fail quietly. */
const quietAttempts = 6;
/** How long a node that has resigned still reports its failure, in ms. It may be elected again. */
const resignedMs = 10_000;

/** A consumer that this node runs. */
interface Running {
  readonly definition: SessionDefinition;
  readonly consumer: Consumer;
  readonly claim: ConsumerClaim;
  /** Ends this node's term. */
  readonly resign: () => void;
  failures: number;
  /** True if its stored positions are not to be used. */
  mustRestart: boolean;
  /** Its feed, or why that cannot start. */
  state: { readonly failure?: string | undefined };
}

/** The consumers of one node. */
export class Follower {
  readonly #scope: SessionsScope;
  readonly #open: OpenClient;
  readonly #log: RateLimitedLogger;
  readonly #running = new Map<Consumer, Running>();

  constructor(scope: SessionsScope, open: OpenClient) {
    this.#scope = scope;
    this.#open = open;
    this.#log = new RateLimitedLogger(scope.host);
    scope.contribute(healthSources, () => this.#health());
    scope.contribute(metricFamilies, {
      name: "mycnet_sessions_consumer_failures_total",
      help:
        "Failed attempts of a consumer to read or handle changes, since this node began to run it.",
      type: "counter",
      read: () =>
        Array.from(this.#running.values(), (it) => ({ labels: labelsOf(it), value: it.failures })),
    });
  }

  /** See `Sessions.follow`. */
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
      resign: () => abortSafely(resigned, undefined, (it) => this.#noteFailure(running, it)),
      failures: previous?.failures ?? 0,
      mustRestart: previous?.mustRestart ?? false,
      state: { failure: previous?.state.failure },
    };
    this.#running.set(consumer, running);
    for (let attempts = 0; !signal.aborted; attempts++) {
      try {
        await this.#runFeed(running, signal);
        attempts = 0;
      } catch (error) {
        if (attempts >= quietAttempts && !signal.aborted) {
          running.state = { failure: textOf(error) };
          this.#noteFailure(running, error);
        }
        if (attempts >= maxRetries && isFaultOfNode(error)) running.resign();
        if (attempts >= quietAttempts && codeOf(error) === "not_finalized") {
          await untilFinalized(needs.log.routes(definition.name), signal);
          attempts = 0;
        }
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
    const { host } = this.#scope;
    const type = running.definition.name;
    const outdated = new AbortController();
    const signal = anySignal(stopped, outdated.signal);
    const shards = await this.#open(type, { signal });
    const onFailure = (error: unknown): void => this.#noteFailure(running, error);
    const restart = (): void => {
      if (signal.aborted) return;
      running.mustRestart = true;
      abortSafely(outdated, undefined, onFailure);
    };
    const stored = running.mustRestart ? undefined : await claimShards(shards, running.claim);
    const claims = stored ?? await this.#startListing(running, shards);
    // The type may have been created again while the claims were waiting.
    if ((await this.#open(type, { signal })).all.length !== shards.all.length) return restart();
    const isFromStart = stored === undefined;
    const feed = new Feed(
      { ...running, host, shards, claims, signal, isFromStart, onFailure, restart },
    );
    running.state = feed;
    await feed.run();
    if (running.mustRestart) return;
    // With these positions, the next node repeats nothing.
    const last = await this.#open(type, { timeoutMs: handoverMs });
    const stores = feed.claimedShards.map((it) => last.ask(it, "acknowledge", feed.progressOf(it)));
    await raceTimeout(host, handoverMs, Promise.allSettled(stores), () => []);
  }

  async #startListing(running: Running, shards: TypeShards): Promise<ShardClaims> {
    const { host } = this.#scope;
    host.log.info("A consumer starts with a listing of all sessions.", labelsOf(running));
    const started = await claimShards(shards, { ...running.claim, listing: host.id() });
    running.mustRestart = false;
    return started!;
  }

  #noteFailure(running: Running, error: unknown): void {
    running.failures++;
    this.#log.say("warn", "A consumer of changes has failed; retrying.", {
      ...labelsOf(running),
      ...errorFields(error),
    });
  }

  #health(): HealthReport {
    const failing = this.#running.values().find((it) => it.state.failure !== undefined);
    if (failing === undefined) return { status: "healthy" };
    const { type, consumer } = labelsOf(failing);
    // An error may quote a state, and applications publish their health.
    const reason = `the consumer "${consumer}" of "${type}" fails; this node's log has the error`;
    return { status: "degraded", reason, allowsDeploy: true };
  }
}

function labelsOf({ definition, consumer }: Running): { type: string; consumer: string } {
  return { type: definition.name, consumer: consumer.name };
}
