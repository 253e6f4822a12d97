/**
 * Polls the cluster's nodes and merges their digests and events.
 *
 * Polling is on demand. All readers within one second share a round, so ten readers cost the same
 * as one. A round requests digests from the 64 least recently polled nodes and waits at most half a
 * second. Late responses count for the next round, and each node has at most one request in flight.
 * Membership is read in every round, so a death shows immediately even if the node is rarely
 * polled.
 *
 * A digest carries the events since the previous digest. They are renumbered into one history, in
 * which each reader has a cursor instead of a queue. No node can crowd out the events of the
 * others.
 */
import { RateLimiter } from "@mycnet/protocols/balancing";
import { shorten } from "@mycnet/protocols/text";
import {
  type ClusterEvent,
  type ClusterView,
  codeOf,
  type Host,
  raceTimeout,
  textOf,
  type Views,
} from "../../../../core/mod.ts";
import { History } from "../../../../core/node/history.ts";
import { buildClusterView, type NodeAnswers, type NodeFacts } from "./cluster_view.ts";
import type { OwnEvent } from "../../../../core/node/recorder.ts";
import type { Digest } from "./wire.ts";

/** The interval between rounds, in ms. */
export const roundMs = 1000;
/** The maximum number of nodes polled in one round. */
export const maxPolledPerRound = 64;
/** The timeout of a digest request, in ms. The next round sees the outcome. */
export const digestMs = 1400;
const roundWaitMs = 500;
const keptEvents = 2000;

/** The dependencies of {@linkcode Survey}. */
export interface SurveyDependencies {
  readonly host: Host;
  readonly cluster: string;
  /** Returns all known nodes, this node first. */
  members(): readonly NodeFacts[];
  /** False if polling a node would use a connection slot that application traffic may need. */
  canAsk(id: string): boolean;
  /** Requests a digest, with the events after a cursor. Settles in bounded time. */
  digest(id: string, after: string | undefined): Promise<Digest>;
}

interface NodePoll extends NodeAnswers {
  askedMs: number;
  pending?: Promise<void> | undefined;
}

/** Whether a node serves views. */
export function servesViews({ type, state }: NodeFacts): boolean {
  return type !== "hyphae" && state !== "dead" && state !== "left";
}

/** Polls the nodes for their digests while a client is watching, and builds the cluster view. */
export class Survey {
  readonly #deps: SurveyDependencies;
  readonly #polls = new Map<string, NodePoll>();
  readonly #history: History<ClusterEvent>;
  readonly #arrived: (OwnEvent & { readonly seenBy: string })[] = [];
  readonly #rate = new RateLimiter({ perSecond: 5, burst: 500 });
  #round: Promise<ClusterView> | undefined;
  #dueMs = -Infinity;

  constructor(deps: SurveyDependencies) {
    this.#deps = deps;
    this.#history = new History(deps.host.wallTime(), keptEvents);
  }

  /** Returns the coordination tables that nodes have reported using. */
  tables(): string[] {
    return [...new Set([...this.#polls.values()].flatMap((it) => it.latest?.tables ?? []))].sort();
  }

  cluster(): Promise<ClusterView> {
    const nowMs = this.#deps.host.now();
    if (nowMs >= this.#dueMs) {
      this.#dueMs = nowMs + roundMs;
      this.#round = this.#runRound();
    }
    return this.#round!;
  }

  async *watch(signal: AbortSignal): AsyncIterable<ClusterView> {
    const { host } = this.#deps;
    while (!signal.aborted) {
      const round = this.cluster();
      const dueMs = this.#dueMs;
      yield await round;
      await host.sleep(Math.max(1, dueMs - host.now()), signal).catch(() => {});
    }
  }

  async *events(
    { after, tail = 0, follow }: NonNullable<Parameters<Views["events"]>[0]>,
  ): AsyncIterable<ClusterEvent> {
    for await (const { at, seenFrom } of follow ? this.watch(follow) : [this.cluster()]) {
      const { items, last, dropped } = this.#history.after(after ?? this.#history.place(tail));
      if (dropped > 0 && after !== undefined) {
        const id = this.#history.place(items.length);
        yield { id, seenBy: seenFrom, at, type: "lagged", dropped };
      }
      after = last;
      yield* items;
    }
  }

  async #runRound(): Promise<ClusterView> {
    const { host, cluster, members, canAsk } = this.#deps;
    const [self, ...others] = members();
    await this.#poll([self.id, ...this.#due(others.filter(servesViews))]);
    const drained = this.#due(this.#leftButLinked(others));
    if (drained.length > 0) await this.#poll(drained);

    for (const event of this.#arrived.splice(0).sort((a, b) => a.at - b.at)) {
      this.#history.add({ ...event, id: this.#history.place(-1) }, event.seenBy);
    }
    const known = new Map(members().map((it) => [it.id, it]));
    const told = new Map<string, NodeAnswers>();
    for (const [id, asked] of this.#polls) {
      const member = known.get(id);
      if (member === undefined) this.#polls.delete(id);
      else if (id === self.id || (servesViews(member) && canAsk(id))) told.set(id, asked);
    }
    return {
      at: host.wallTime(),
      cluster,
      seenFrom: self.id,
      ...buildClusterView([...known.values()], told),
    };
  }

  /** Returns the ids of those to poll now, the least recently polled first. */
  #due(nodes: readonly NodeFacts[]): string[] {
    const askedMs = (id: string) => this.#polls.get(id)?.askedMs ?? -1;
    return nodes.map(({ id }) => id)
      .filter((id) => !this.#polls.get(id)?.pending && this.#deps.canAsk(id))
      .sort((a, b) => askedMs(a) - askedMs(b)).slice(0, maxPolledPerRound);
  }

  /** A drained node has left the membership, like a stopped one. Only its links show that it runs. */
  #leftButLinked(nodes: readonly NodeFacts[]): NodeFacts[] {
    const left = nodes.filter(({ type, state }) => state === "left" && type !== "hyphae");
    if (left.length === 0) return [];
    const digests = nodes.filter(servesViews).map(({ id }) => this.#polls.get(id)?.latest);
    const linked = new Set(digests.flatMap((it) => it?.links.map(({ to }) => to) ?? []));
    return left.filter(({ id }) => linked.has(id));
  }

  async #poll(ids: readonly string[]): Promise<void> {
    const { host } = this.#deps;
    for (const id of ids) {
      const asked = this.#polls.get(id) ?? { askedMs: 0 };
      this.#polls.set(id, asked);
      asked.askedMs = host.now();
      asked.pending = this.#ask(id, asked).finally(() => asked.pending = undefined);
    }
    // Do not wait for nodes whose last poll failed.
    const awaited = [...this.#polls.values()].filter((it) => it.silence === undefined);
    const answers = Promise.all(awaited.map((it) => it.pending));
    await raceTimeout<unknown>(host, roundWaitMs, answers, () => {});
  }

  async #ask(id: string, asked: NodePoll): Promise<void> {
    try {
      const { events, ...digest } = await this.#deps.digest(id, asked.latest?.events.last);
      const items = events.items.filter(() => this.#rate.take(id, this.#deps.host.now()) === 0);
      const dropped = events.dropped + events.items.length - items.length;
      if (dropped > 0) this.#arrived.push({ seenBy: id, at: digest.at, type: "lagged", dropped });
      for (const event of items) this.#arrived.push({ ...event, seenBy: id });
      asked.earlier = asked.latest?.startedAt === digest.startedAt ? asked.latest : undefined;
      asked.latest = { ...digest, events: { ...events, items: [] } };
      asked.silence = undefined;
      asked.lacksViews = false;
    } catch (error) {
      // A timeout that fires late means that this node stalled, and says nothing about the peer.
      const lateMs = this.#deps.host.now() - asked.askedMs - digestMs;
      if (codeOf(error) === "timeout" && lateMs > roundWaitMs / 2) return;
      // A node without this plugin responds that it has no views, which is not a failure.
      asked.lacksViews = codeOf(error) === "unhandled";
      if (asked.lacksViews) asked.latest = asked.earlier = undefined;
      asked.silence = asked.lacksViews ? undefined : shorten(textOf(error), 300);
    }
  }
}
