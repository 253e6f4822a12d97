/**
 * The shared logic of discovery through an external server: DNS, etcd or Consul.
 *
 * A plugin supplies a `Registry`, which watches its server and registers a node there. This file
 * makes a discovery source of it, which is supervised like any other.
 *
 * Watchers are notified only of changes. Each node shuffles the list, so that nodes do not all
 * connect to the same few first.
 */
import { isNodeId } from "@mycnet/protocols/identity";
import { z } from "zod";
import {
  anySignal,
  Condition,
  type DiscoveredNode,
  type Discovery,
  type DiscoveryRegistration,
  type Host,
  isFullAddress,
  MycnetError,
  onAbort,
} from "../../core/mod.ts";
import { type DiscoverySource, superviseDiscovery } from "../shared/node/supervised_discovery.ts";
import type { SupervisedScope } from "../shared/node/supervisor.ts";

/** The maximum number of nodes used from one source. */
const maxNodes = 10_000;
/** The minimum interval between processing two lists, in ms. */
const pauseMs = 100;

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

/** Returns the discovery source for a server. It runs until the plugin stops. */
export function serverSource(scope: SupervisedScope, registry: Registry): Discovery {
  const source: DiscoverySource = {
    id: scope.id,
    watch: (signal) => watchServer(scope.host, registry, signal),
    register: registry.announce && ((self, signal) => registerWith(registry, self, signal)),
  };
  // Here and not only in `createNode`, so that it also retries in a program's own `Kernel`.
  return superviseDiscovery(scope, source, registry.name);
}

/** Yields a server's list whenever it has changed. @throws when the server fails. */
async function* watchServer(
  host: Host,
  registry: Registry,
  signal: AbortSignal,
): AsyncGenerator<readonly DiscoveredNode[]> {
  const changes = new Condition();
  const ended = new AbortController();
  const running = anySignal(signal, ended.signal);
  let latest: readonly Entry[] | undefined;
  const following = registry.follow((entries) => {
    latest = entries;
    changes.changed();
  }, running).then(() => ended.abort(endedByServer()), (error) => ended.abort(error));
  try {
    let fingerprint: string | undefined;
    while (true) {
      // A list that came just before a failure still counts.
      if (latest === undefined) await changes.until(() => latest !== undefined, running);
      const nodes = newest(latest!);
      latest = undefined;
      const shown = JSON.stringify(nodes.map(({ node }) => JSON.stringify(node)).sort());
      if (shown !== fingerprint) yield inOrder(nodes, () => host.random()).slice(0, maxNodes);
      fingerprint = shown;
      // Thousands of nodes may change one by one.
      await host.sleep(pauseMs, running).catch(() => {});
    }
  } finally {
    ended.abort();
    await following;
  }
}

/** Resolves once a node is registered. @param signal ends only the wait for that. */
async function registerWith(
  registry: Registry,
  self: DiscoveredNode,
  signal: AbortSignal | undefined,
): Promise<DiscoveryRegistration> {
  const known = Promise.withResolvers<void>();
  const disposed = new AbortController();
  const lost = new AbortController();
  const lose = (reason: unknown): void => {
    known.reject(reason);
    lost.abort(reason);
  };
  using _listener = signal && onAbort(signal, () => disposed.abort(signal.reason));
  const announcing = registry.announce!(self, known.resolve, disposed.signal)
    .then(() => lose(endedByServer()), lose);
  await known.promise;
  return {
    lost: lost.signal,
    [Symbol.asyncDispose]: () => {
      disposed.abort();
      return announcing;
    },
  };
}

function endedByServer(): MycnetError {
  return new MycnetError("unavailable", "the server ended the request");
}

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
