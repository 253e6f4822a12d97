/**
 * `node.events()`: the events of all plugins as one stream.
 *
 * Each subscriber has its own bounded queue. A slow one loses the oldest events and gets a `lagged`
 * event.
 */
import type { NodeDescription } from "@mycnet/protocols/identity";
import {
  BoundedQueue,
  callRetried,
  type FailoverRecord,
  failoverRecorded,
  historyContested,
  type Host,
  linkDown,
  linkRefused,
  linkUp,
  memberEvent,
  memoryChanged,
  type MemoryEvent,
  type NodeState,
  peerDown,
  peerHealth,
  peerUp,
  quorumChanged,
  type ReaderOptions,
  sporeRefused,
  sporesCaughtUp,
} from "../mod.ts";

/**
 * An event from `node.events()`. `at` is wall-clock time in milliseconds.
 *
 * Events about nodes come from gossip, or from links if either node does not gossip. A node whose
 * link is silent is suspected, and has failed once that link has ended. Only links
 * carry a node's generation, so it is 0 in events from gossip. Gossip members that are not mycnet
 * nodes are not reported.
 */
export type NodeEvent =
  & { readonly at: number }
  & (
    | { readonly type: "node_joined" | "node_recovered"; readonly node: NodeDescription }
    | { readonly type: "node_suspected"; readonly node: NodeDescription }
    | { readonly type: "node_healthy"; readonly node: NodeDescription }
    | {
      readonly type: "node_left" | "node_failed";
      readonly node: NodeDescription;
      readonly reason: string;
    }
    | {
      readonly type: "node_degraded" | "node_unhealthy";
      readonly node: NodeDescription;
      readonly reason: string;
    }
    | {
      readonly type: "link_up";
      readonly link: string;
      readonly node: string;
      readonly transport: string;
    }
    | {
      readonly type: "link_down";
      readonly link: string;
      readonly node: string;
      readonly reason: string;
    }
    | {
      readonly type: "link_refused";
      readonly address: string;
      readonly code: string;
      readonly message: string;
      readonly by: "us" | "peer";
    }
    | {
      readonly type: "call_retried";
      readonly service: string;
      readonly method: string;
      readonly node: string;
      readonly code: string;
    }
    | { readonly type: "partition_detected"; readonly missing: readonly string[] }
    | { readonly type: "partition_healed" }
    | { readonly type: "spores_caught_up"; readonly from: string; readonly keys: readonly string[] }
    | {
      readonly type: "spore_refused";
      readonly from: string;
      readonly key: string;
      readonly check: string;
      readonly reason: string;
    }
    | { readonly type: "history_contested"; readonly reason: string }
    | ({ readonly type: "failover" } & FailoverRecord)
    | MemoryEvent
    | { readonly type: "lagged"; readonly dropped: number }
  );

type Emit = (event: NodeEvent) => void;

/** The maximum number of failed nodes that are remembered. The oldest is evicted first. */
const maxFailed = 10_000;

/**
 * Deduplicates node events from links and membership. A node that returns after a failure is
 * reported as recovered.
 */
class Presence {
  readonly #there = new Set<string>();
  readonly #failed = new Set<string>();
  /** The nodes whose links are open, but silent. */
  readonly #silent = new Set<string>();
  readonly #emit: (event: NodeStateEvent) => void;

  constructor(emit: (event: NodeStateEvent) => void) {
    this.#emit = emit;
  }

  came(node: NodeDescription): void {
    if (this.#silent.has(node.id)) return this.recovered(node);
    if (this.#there.has(node.id)) return;
    this.#there.add(node.id);
    this.#emit({ type: this.#failed.delete(node.id) ? "node_recovered" : "node_joined", node });
  }

  /** Reports a recovery from a failure or a suspicion. */
  recovered(node: NodeDescription): void {
    this.#there.add(node.id);
    this.#failed.delete(node.id);
    this.#silent.delete(node.id);
    this.#emit({ type: "node_recovered", node });
  }

  fellSilent(node: NodeDescription): void {
    this.#silent.add(node.id);
    this.#emit({ type: "node_suspected", node });
  }

  isSilent(id: string): boolean {
    return this.#silent.has(id);
  }

  went(node: NodeDescription, reason: string, left: boolean): void {
    this.#there.delete(node.id);
    this.#silent.delete(node.id);
    this.#failed.delete(node.id);
    if (!left) {
      this.#failed.add(node.id);
      if (this.#failed.size > maxFailed) this.#failed.delete(this.#failed.values().next().value!);
    }
    this.#emit({ type: left ? "node_left" : "node_failed", node, reason });
  }
}

type NodeStateEvent = NodeEvent extends infer E
  ? E extends { node: NodeDescription } ? Omit<E, "at"> : never
  : never;

/** Turns topics into events. */
function translate(
  host: Host,
  stateOf: (id: string) => NodeState | undefined,
  emit: Emit,
): Disposable {
  const undo = new DisposableStack();
  const at = () => host.wallTime();
  const presence = new Presence((event) => emit({ at: at(), ...event }));
  undo.use(host.on(peerUp, (node) => {
    if (stateOf(node.id) === undefined) presence.came(node);
  }));
  undo.use(host.on(peerDown, ({ peer, reason, left, stillRuns, isSilent }) => {
    if (stillRuns || stateOf(peer.id) !== undefined) return;
    if (isSilent) presence.fellSilent(peer);
    else presence.went(peer, reason, left);
  }));
  undo.use(host.on(memberEvent, ({ type, member }) => {
    if (member.node === undefined) return;
    const node: NodeDescription = { ...member.node, id: member.id, generation: 0 };
    if (type === "joined") presence.came(node);
    else if (type === "left") presence.went(node, "it left the cluster gracefully", true);
    else if (type === "failed") presence.went(node, "gossip declared it dead", false);
    else if (type === "recovered") presence.recovered(node);
    else if (type === "suspected") emit({ at: at(), type: "node_suspected", node });
  }));
  undo.use(host.on(peerHealth, ({ peer: node, vitals: { health, reason = "" } }) => {
    if (health === "healthy") emit({ at: at(), type: "node_healthy", node });
    else emit({ at: at(), type: `node_${health}`, node, reason });
  }));
  undo.use(host.on(linkUp, (link) => {
    const { transport } = link.info;
    emit({ at: at(), type: "link_up", link: link.id, node: link.peer.id, transport });
  }));
  undo.use(host.on(linkDown, ({ link, reason }) => {
    emit({ at: at(), type: "link_down", link: link.id, node: link.peer.id, reason });
    const hasFailed = presence.isSilent(link.peer.id) && stateOf(link.peer.id) === undefined;
    if (hasFailed) presence.went(link.peer, reason, false);
  }));
  undo.use(host.on(linkRefused, (refusal) => emit({ at: at(), type: "link_refused", ...refusal })));
  undo.use(host.on(quorumChanged, ({ reached, missing }) => {
    if (reached) emit({ at: at(), type: "partition_healed" });
    else emit({ at: at(), type: "partition_detected", missing });
  }));
  undo.use(host.on(callRetried, (retry) => emit({ at: at(), type: "call_retried", ...retry })));
  undo.use(host.on(sporesCaughtUp, (it) => emit({ at: at(), type: "spores_caught_up", ...it })));
  undo.use(host.on(sporeRefused, ({ from, key, check, reason }) => {
    emit({ at: at(), type: "spore_refused", from, key, check, reason });
  }));
  undo.use(host.on(historyContested, (it) => emit({ at: at(), type: "history_contested", ...it })));
  undo.use(host.on(memoryChanged, (event) => emit({ at: at(), ...event })));
  undo.use(host.on(failoverRecorded, (it) => emit({ at: at(), type: "failover", ...it })));
  return undo;
}

/** The events of one node. */
export class NodeEvents implements Disposable {
  readonly #host: Host;
  readonly #subscribers = new Set<BoundedQueue<NodeEvent>>();
  readonly #topics: Disposable;
  #ended = false;

  /** @param stateOf returns a node's membership state. Default: there is no membership. */
  constructor(host: Host, stateOf: (id: string) => NodeState | undefined = () => undefined) {
    this.#host = host;
    this.#topics = translate(host, stateOf, (event) => {
      for (const subscriber of this.#subscribers) subscriber.push(event);
    });
  }

  /**
   * Yields the events from this call on, even those before the first `next`.
   * @throws `invalid_argument` for an invalid capacity.
   */
  subscribe(options: ReaderOptions = {}): AsyncIterableIterator<NodeEvent> {
    const queue = new BoundedQueue<NodeEvent>(
      options,
      (dropped) => ({ at: this.#host.wallTime(), type: "lagged", dropped }),
      () => this.#subscribers.delete(queue),
    );
    if (this.#ended) queue.end();
    else if (!queue.ended) this.#subscribers.add(queue);
    return queue.read();
  }

  /** Ends every subscription. */
  [Symbol.dispose](): void {
    this.#ended = true;
    this.#topics[Symbol.dispose]();
    for (const subscriber of [...this.#subscribers]) subscriber.end();
  }
}
