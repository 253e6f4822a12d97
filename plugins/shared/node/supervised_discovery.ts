/**
 * The common work for every discovery source. Consumers get a source whose `watch` and `register`
 * never fail: a `Supervisor` reports and retries the plugin's own.
 *
 * The last list stays in use while the source is down. An address is only a hint, and forgetting
 * all of them would turn one server's failure into a cluster-wide one. All watchers in a node share
 * one watch of the plugin.
 */
import {
  anySignal,
  Condition,
  type DiscoveredNode,
  type Discovery,
  type DiscoveryRegistration,
  MycnetError,
  onAbort,
  textOf,
  untilAborted,
  withMembers,
} from "../../../core/mod.ts";
import {
  type Activity,
  answerMs,
  type Progress,
  type SupervisedScope,
  Supervisor,
} from "./supervisor.ts";

/** Without `discover`, the last list answers. Without `register`, the source is read-only. */
export type DiscoverySource = Pick<Discovery, "id" | "watch"> & Partial<Discovery>;

const supervised = new WeakSet<object>();

/**
 * Supervises a source until its plugin stops. One that is already supervised is returned as it is.
 * @param name names the source in health, e.g. `etcd at http://10.0.0.5:2379`.
 */
export function superviseDiscovery(
  scope: SupervisedScope,
  source: DiscoverySource,
  name = "the discovery source",
): Discovery {
  if (supervised.has(source)) return source as Discovery;
  const driver = new DiscoveryDriver(scope, source, name);
  const methods: Omit<Discovery, "id"> = {
    discover: driver.discover,
    watch: (signal) => driver.watch(signal),
    register: (self, signal) => driver.register(self, signal),
  };
  const result = withMembers<Discovery>(source, methods, methods);
  supervised.add(result);
  return result;
}

/** Calls one source on behalf of all its consumers. */
class DiscoveryDriver {
  readonly discover: Discovery["discover"];
  readonly #scope: SupervisedScope;
  readonly #source: DiscoverySource;
  readonly #name: string;
  readonly #supervisor: Supervisor;
  readonly #changes = new Condition();
  #nodes: readonly DiscoveredNode[] | undefined;

  constructor(scope: SupervisedScope, source: DiscoverySource, name: string) {
    this.#scope = scope;
    this.#source = source;
    this.#name = name;
    this.#supervisor = new Supervisor(scope);
    const discovering: Activity = {
      method: "discover",
      warning: "Failed to list the nodes of a discovery source; retrying.",
      describe: (since) => `cannot list the nodes of ${name} since ${since}`,
    };
    this.discover = source.discover === undefined
      ? (signal) => this.#lastList(signal)
      : this.#supervisor.wrap(discovering, (signal) => source.discover!(signal));
    const watching: Activity = {
      method: "watch",
      warning: "Discovery source is unreachable; keeping its last known nodes.",
      describe: (since) => {
        const fallback = this.#nodes === undefined ? "" : "; using its last known nodes";
        return `no response from ${name} since ${since}${fallback}`;
      },
    };
    this.#supervisor.start(watching, (progress, signal) => this.#follow(progress, signal));
  }

  watch(signal: AbortSignal): AsyncIterable<readonly DiscoveredNode[]> {
    return this.#changes.follow(() => this.#nodes, anySignal(signal, this.#scope.signal));
  }

  /** Resolves after the first attempt, or when the signal aborts. Retries until disposed of. */
  async register(self: DiscoveredNode, signal?: AbortSignal): Promise<AsyncDisposable> {
    if (this.#source.register === undefined) return new AsyncDisposableStack();
    const registering: Activity = {
      method: "register",
      warning: "Failed to register this node with a discovery source; retrying.",
      describe: (since) => `this node has not been registered with ${this.#name} since ${since}`,
    };
    const tried = Promise.withResolvers<void>();
    const task = this.#supervisor.start(registering, async (progress, ended) => {
      const registration = await this.#registerOnce(self, ended, (error) => {
        progress.failed(error);
        tried.resolve();
      });
      progress.succeeded();
      tried.resolve();
      await this.#hold(registering, registration, progress, ended);
    });
    const impatient = anySignal(signal, this.#scope.signal);
    using _listener = onAbort(impatient, tried.resolve);
    if (!impatient.aborted) await tried.promise;
    return task;
  }

  async #lastList(signal: AbortSignal): Promise<readonly DiscoveredNode[]> {
    for await (const nodes of this.watch(signal)) return nodes;
    if (signal.aborted) throw signal.reason;
    throw new MycnetError("closed", `${this.#scope.id} has stopped`);
  }

  /** Runs one watch of the plugin. */
  async #follow(progress: Progress, signal: AbortSignal): Promise<never> {
    using silence = this.#scope.host.after(answerMs, () => progress.failed(noAnswer("watch")));
    for await (const nodes of this.#source.watch(signal)) {
      if (signal.aborted) break;
      silence[Symbol.dispose]();
      this.#nodes = this.#wellFormed(nodes);
      progress.succeeded();
      this.#changes.changed();
    }
    throw new MycnetError("plugin_invalid", "watch ended before its signal aborted");
  }

  /** Copies a list, so that one malformed entry does not cost the consumers the others. */
  #wellFormed(nodes: readonly DiscoveredNode[]): readonly DiscoveredNode[] {
    const shape = "{ id?, addresses: string[] }";
    if (!Array.isArray(nodes)) throw new TypeError(`watch must yield arrays of ${shape}`);
    const valid = nodes.filter(hasAddresses);
    const skipped = nodes.length - valid.length;
    if (skipped === 0) return valid;
    if (valid.length === 0) throw new TypeError(`each node that watch yields must be ${shape}`);
    this.#scope.host.log.warn("Skipped malformed discovered nodes.", { skipped, expected: shape });
    return valid;
  }

  /**
   * Makes one attempt. One that takes too long is reported and aborted, but still awaited: attempts
   * that ignore their signal would pile up.
   */
  async #registerOnce(
    self: DiscoveredNode,
    ended: AbortSignal,
    failed: (error: unknown) => void,
  ): Promise<DiscoveryRegistration | undefined> {
    const attempt = new AbortController();
    using _listener = onAbort(ended, () => attempt.abort(ended.reason));
    using _timer = this.#scope.host.after(answerMs, () => {
      attempt.abort(noAnswer("register"));
      failed(attempt.signal.reason);
    });
    try {
      return await this.#source.register!(self, attempt.signal);
    } catch (error) {
      failed(error);
      throw error;
    }
  }

  /** Keeps a registration until it is not wanted any more. @throws if it is lost before that. */
  async #hold(
    activity: Activity,
    registration: DiscoveryRegistration | undefined,
    progress: Progress,
    ended: AbortSignal,
  ): Promise<void> {
    const lost = registration?.lost instanceof AbortSignal ? registration.lost : undefined;
    await untilAborted(anySignal(ended, lost));
    const deregister = async (): Promise<void> => await registration?.[Symbol.asyncDispose]();
    const deregistered = deregister().catch((error) => {
      const message = "Failed to deregister this node from a discovery source.";
      this.#scope.host.log.warn(message, { reason: textOf(error) });
    });
    if (ended.aborted) return await deregistered;
    progress.failed(lost!.reason);
    await this.#supervisor.waitForEnd(activity, deregistered);
    throw lost!.reason;
  }
}

function hasAddresses(node: DiscoveredNode | undefined): boolean {
  return Array.isArray(node?.addresses) && node.addresses.every((it) => typeof it === "string");
}

function noAnswer(method: string): MycnetError {
  return new MycnetError("timeout", `${method} has not answered within ${answerMs} ms`);
}
