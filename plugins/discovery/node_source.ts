/**
 * The shared logic of discovery through an external server: DNS, etcd or Consul.
 *
 * A plugin supplies a `Registry`, which watches its server and registers a node there. Both
 * operations run until aborted or until they throw. This file restarts them for as long as the node
 * runs. The backoff is jittered, so that a recovering server is not hit by all nodes at once, and
 * is reset only after a period of success.
 *
 * The last list stays in use while the server is down. An address is only a hint, and forgetting
 * all of them would turn one server's failure into a cluster-wide one. Health reports when the
 * server last responded.
 *
 * All watchers in a node share one subscription, and are notified only of changes. Each node
 * shuffles the list, so that nodes do not all connect to the same few first.
 */
import { isNodeId } from "@mycnet/protocols/identity";
import { z } from "zod";
import {
  backOff,
  bindMethods,
  Condition,
  type DiscoveredNode,
  type Discovery,
  type HealthReport,
  type Host,
  isFullAddress,
  MycnetError,
  RateLimitedLogger,
  textOf,
  type Timer,
} from "../../core/mod.ts";

/** The maximum number of nodes used from one source. */
const maxNodes = 10_000;
/** The minimum interval between processing two lists, in ms. */
const pauseMs = 100;
/** The bounds of the wait before a server is asked again, in ms. */
const retry = { initial: 1000, cap: 30_000 } as const;

/** One entry of a server's list. */
export interface Entry {
  readonly node: DiscoveredNode;
  /**
   * The highest revision wins among entries with one id. A node that was killed and restarted is
   * listed twice.
   */
  readonly revision?: number;
  /** Lower ones come first (RFC 2782). Default 0. */
  readonly priority?: number;
  /** The relative chance of coming first among entries of equal priority. Default 0. */
  readonly weight?: number;
}

/**
 * A discovery server, as a plugin implements it. Both methods run until the signal aborts, and
 * throw if they fail earlier.
 */
export interface Registry {
  /** The server's name in messages, e.g. `etcd at http://10.0.0.5:2379`. */
  readonly name: string;
  /** Calls `found` with the whole list as soon as it is known, and whenever the server has confirmed or changed it. */
  follow(found: (entries: readonly Entry[]) => void, signal: AbortSignal): Promise<void>;
  /**
   * Registers a node, calls `known` once it is registered, and deregisters it when the signal
   * aborts. Absent if nodes get into the list some other way.
   */
  announce?(self: DiscoveredNode, known: () => void, signal: AbortSignal): Promise<void>;
}

/** A failure's reason and start, as wall-clock time in ms. */
interface SourceFailure {
  readonly sinceMs: number;
  readonly reason: string;
}

/**
 * Discovery through an external server (DNS, etcd, Consul), with retries. Dispose of it to stop.
 */
export class NodeSource implements Discovery, AsyncDisposable {
  static {
    bindMethods(this);
  }
  readonly id: string;
  readonly #host: Host;
  readonly #log: RateLimitedLogger;
  readonly #registry: Registry;
  readonly #stop = new AbortController();
  readonly #following: Promise<void>;
  #nodes: readonly DiscoveredNode[] | undefined;
  #fingerprint = "";
  readonly #watching = new Condition();
  #latest: readonly Entry[] | undefined;
  #pause: Timer | undefined;
  #lastResponseMs: number;
  #watchFailure: SourceFailure | undefined;
  readonly #registrations = new Set<{ trouble: SourceFailure | undefined }>();

  /** Starts watching the server. @param id the instance id of the plugin. */
  constructor(id: string, host: Host, registry: Registry) {
    this.id = id;
    this.#host = host;
    this.#log = new RateLimitedLogger(host);
    this.#registry = registry;
    this.#lastResponseMs = host.wallTime();
    this.#following = this.#runWithRetries(
      (well) =>
        registry.follow((entries) => {
          well();
          this.#onList(entries);
        }, this.#stop.signal),
      (reason) => {
        this.#watchFailure = {
          sinceMs: this.#watchFailure?.sinceMs ?? this.#lastResponseMs,
          reason,
        };
        this.#log.say("warn", "Discovery source is unreachable; keeping its last known nodes.", {
          source: registry.name,
          reason,
        });
      },
      this.#stop.signal,
    );
  }

  async discover(signal: AbortSignal): Promise<readonly DiscoveredNode[]> {
    for await (const nodes of this.watch(signal)) return nodes;
    throw signal.aborted ? signal.reason : new MycnetError("closed", `${this.id} has stopped`);
  }

  watch(signal: AbortSignal): AsyncGenerator<readonly DiscoveredNode[]> {
    return this.#watching.follow(() => this.#nodes, AbortSignal.any([signal, this.#stop.signal]));
  }

  /**
   * Resolves after the first attempt to register the node. Failures are retried until the result is
   * disposed.
   */
  async register(self: DiscoveredNode): Promise<AsyncDisposable> {
    const { announce, name } = this.#registry;
    if (announce === undefined) return { [Symbol.asyncDispose]: () => Promise.resolve() };
    const state: { trouble: SourceFailure | undefined } = { trouble: undefined };
    const stop = new AbortController();
    const tried = Promise.withResolvers<void>();
    const signal = AbortSignal.any([stop.signal, this.#stop.signal]);
    const done = this.#runWithRetries(
      (well) =>
        announce.call(this.#registry, self, () => {
          well();
          state.trouble = undefined;
          tried.resolve();
        }, signal),
      (reason) => {
        const sinceMs = state.trouble?.sinceMs ?? this.#host.wallTime();
        state.trouble = { sinceMs, reason };
        this.#log.say("warn", "Failed to register this node with a discovery source; retrying.", {
          source: name,
          reason,
        });
        tried.resolve();
      },
      signal,
    );
    this.#registrations.add(state);
    await Promise.race([tried.promise, done]);
    return {
      [Symbol.asyncDispose]: async () => {
        stop.abort();
        await done;
        this.#registrations.delete(state);
      },
    };
  }

  /**
   * Degraded while the server does not respond or this node is not registered, with the time at
   * which that began.
   */
  readonly health = (): HealthReport => {
    const { name } = this.#registry;
    const troubles: string[] = [];
    if (this.#watchFailure !== undefined) {
      const { sinceMs, reason } = this.#watchFailure;
      const stands = this.#nodes === undefined ? "" : "; using its last known nodes";
      troubles.push(`no response from ${name} since ${time(sinceMs)}${stands}: ${reason}`);
    }
    for (const { trouble } of this.#registrations) {
      if (trouble === undefined) continue;
      const { sinceMs, reason } = trouble;
      troubles.push(
        `this node has not been registered with ${name} since ${time(sinceMs)}: ${reason}`,
      );
      break;
    }
    return troubles.length === 0
      ? { status: "healthy" }
      : { status: "degraded", reason: troubles.join("; ") };
  };

  async [Symbol.asyncDispose](): Promise<void> {
    this.#stop.abort();
    await this.#following;
    this.#pause?.[Symbol.dispose]();
  }

  #onList(entries: readonly Entry[]): void {
    if (this.#watchFailure !== undefined) {
      this.#host.log.info("Discovery source is reachable again.", { source: this.#registry.name });
    }
    this.#lastResponseMs = this.#host.wallTime();
    this.#watchFailure = undefined;
    this.#latest = entries;
    if (this.#pause === undefined) this.#publishLatest();
  }

  /**
   * Processes the latest list, and the next only after a pause, because thousands of nodes may
   * change one by one.
   */
  #publishLatest(): void {
    const entries = this.#latest;
    this.#latest = undefined;
    this.#pause = entries && this.#host.after(pauseMs, () => this.#publishLatest());
    if (entries === undefined) return;
    const nodes = newest(entries);
    const shown = JSON.stringify(nodes.map(({ node }) => JSON.stringify(node)).sort());
    if (shown === this.#fingerprint) return;
    this.#fingerprint = shown;
    this.#nodes = inOrder(nodes, () => this.#host.random()).slice(0, maxNodes);
    this.#watching.changed();
  }

  /** Runs a task that should never end, and restarts it with backoff until the signal aborts. */
  async #runWithRetries(
    run: (well: () => void) => Promise<void>,
    failed: (reason: string) => void,
    signal: AbortSignal,
  ): Promise<void> {
    const host = this.#host;
    for (let failures = 0; !signal.aborted; failures++) {
      let wellMs: number | undefined;
      try {
        await run(() => void (wellMs ??= host.now()));
        if (!signal.aborted) failed("the server ended the request");
      } catch (error) {
        if (!signal.aborted) failed(textOf(error));
      }
      // A server that responds and then disconnects must not reset the backoff.
      if (wellMs !== undefined && host.now() - wellMs >= retry.cap) failures = 0;
      await backOff(host, retry, failures, signal);
    }
  }
}

const time = (ms: number) => new Date(ms).toISOString().replace(/\.\d+/, "");

/** Keeps the latest entry for each id. */
function newest(entries: readonly Entry[]): readonly Entry[] {
  const byId = new Map<string, Entry>();
  const nameless: Entry[] = [];
  for (const entry of entries) {
    const { id } = entry.node;
    if (id === undefined) nameless.push(entry);
    else if ((byId.get(id)?.revision ?? -1) < (entry.revision ?? 0)) byId.set(id, entry);
  }
  return [...nameless, ...byId.values()];
}

/**
 * Orders nodes by priority, and by weighted random order within a priority, as in RFC 2782.
 * @param random in [0, 1).
 */
export function inOrder(entries: readonly Entry[], random: () => number): DiscoveredNode[] {
  // Sorting by u^(1/w) draws without replacement by weight (Efraimidis and Spirakis, 2006).
  // A weight of 0 has a very small chance of coming before others.
  const drawn = entries.map(({ node, priority = 0, weight = 0 }) => ({
    node,
    priority,
    key: Math.log(random() || Number.MIN_VALUE) / (weight || 1e-3),
  }));
  drawn.sort((a, b) => a.priority - b.priority || b.key - a.key);
  return drawn.map(({ node }) => node);
}

const registration = z.object({
  id: z.string().refine(isNodeId),
  addresses: z.array(z.string().refine(isFullAddress)).min(1).max(16),
  metadata: z.record(z.string().max(64), z.string().max(512)).optional(),
});

/**
 * Validates another node's registration, because a server may return anything. Returns undefined if
 * it is invalid.
 */
export function readRegistration(value: unknown): DiscoveredNode | undefined {
  const { data } = registration.safeParse(value);
  return data === undefined
    ? undefined
    : { id: data.id, addresses: data.addresses, ...data.metadata && { metadata: data.metadata } };
}
