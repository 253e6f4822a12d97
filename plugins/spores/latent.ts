/**
 * The `latent` plugin: gossips spores over links, driven by protocols/spore/gossip.ts. It is
 * the default exchange of the latent tier, through which calls find their servers.
 */
import { type MessageFields, messageTypes, noFields } from "@mycnet/protocols/frame";
import type { NodeType } from "@mycnet/protocols/identity";
import { type HeldSpore, SporeGossip, type SporeOutcome } from "@mycnet/protocols/spore";
import { z } from "zod";
import {
  bindMethods,
  boundedInt,
  definePlugin,
  duration,
  holders,
  type Host,
  identity,
  type LatentExchange,
  latentExchange,
  linkDown,
  linkUp,
  live,
  maybe,
  memberState,
  memberStates,
  MycnetError,
  type NodeControl,
  nodeControl,
  orAborted,
  type PeerLink,
  type Peers,
  peers,
  type Plugin,
  raceTimeout,
  repeatEvery,
  sporeChanged,
  sporeExchange,
  type SporeExchangeResult,
  sporeRefused,
  type Spores,
  spores,
  sporesCaughtUp,
  withTimeout,
} from "../../core/mod.ts";
import type { DirectoryRecord } from "../shared/calls/service_record.ts";
import { noGossipFields } from "../shared/network/no_gossip.ts";
import type { PingedLink } from "../shared/network/pinged_link.ts";
import { BootGate } from "../shared/node/readiness.ts";
import { presenceStore } from "../shared/stores/latent_tables.ts";
import { Announcements } from "./announcements.ts";
import { Continuity } from "./continuity.ts";
import { linkGossip } from "./custom_exchanges.ts";
import { exchangeBegan, exchangeEnded } from "./first_exchange.ts";
import { LatentHolder } from "./latent_holder.ts";
import { MissedDeletions } from "./missed_deletions.ts";
import type { NodeSpores } from "./spores.ts";

/**
 * A frame type of the class `service`, which clients may send too. Write permission is checked per
 * spore.
 */
const frameType = messageTypes["service.directory"];
const lastInLine: MessageFields = Object.freeze({ priority: "low" });
/** The messages of missed_deletions.ts. */
const continuityFields: MessageFields = Object.freeze({ route: "continuity" });
/** The timeout of an anti-entropy session. */
const sessionMs = 30_000;
/** The most full nodes with which `synchronize` compares. */
const maxSynchronized = 7;

const plugin: Plugin<LatentExchange> = definePlugin({
  name: "latent",
  summary: "Replicates spores (signed records) by gossip over links.",
  provides: latentExchange,
  needs: {
    spores,
    peers,
    identity,
    control: maybe(nodeControl),
    states: live(memberStates),
  },
  config: z.strictObject({
    interval: duration("10s", { minMs: 100 }).describe(
      "Time between anti-entropy comparisons with a random peer.",
    ),
    fanout: boundedInt(0, 100).default(3)
      .describe(
        "Number of peers that receive a new spore in full. Other peers receive only an " +
          "announcement.",
      ),
  }).meta({ "x-remote": ["interval", "fanout"] }),
  setup(scope): LatentExchange {
    const { id, host, own, needs: { spores, peers, identity, states } } = scope;
    scope.onReconfigure(() => true);
    const isAlive = (node: string) => memberState(states, node) === "alive";
    const { id: self, type } = identity.self;
    const config = () => scope.config;
    const booting = scope.needs.control?.booting;
    const exchange = own(
      new LinkExchange({ id, self, type, host, spores, peers, isAlive, config, booting }),
    );
    scope.contribute(linkGossip, exchange);
    scope.contribute(sporeExchange, exchange);
    const { signal } = scope;
    const { deletions, links } = exchange;
    scope.contribute(
      holders,
      new LatentHolder({ host, self, type, spores, peers, links, signal, deletions }),
    );
    return exchange;
  },
});
export default plugin;

/** True for a node's entry, and for its directory record while that lists no service or topic. */
function offersNothing({ spore: { kind }, value }: HeldSpore): boolean {
  if (kind !== "services") return kind === "node";
  const { services, parts, topics } = value as DirectoryRecord;
  return services.length === 0 && parts === undefined && topics === undefined;
}

function trySend(link: PeerLink, fields: MessageFields, bytes: Uint8Array): void {
  try {
    link.send(frameType, fields, bytes);
  } catch {
    // The link is closing, which also ends the peer's wait.
  }
}

interface LinkExchangeDependencies {
  readonly id: string;
  /** This node's id. */
  readonly self: string;
  readonly type: NodeType;
  readonly host: Host;
  readonly spores: Spores;
  readonly peers: Peers;
  /** Whether membership reports a node as alive, so that no peer need be asked about it. */
  readonly isAlive: (node: string) => boolean;
  readonly config: () => { readonly interval: number; readonly fanout: number };
  /** Until this resolves, the node does not announce itself unless it serves something. */
  readonly booting?: NodeControl["booting"];
}

/** Connects the spore gossip state machine to links and timers. */
export class LinkExchange implements LatentExchange, Disposable {
  static {
    bindMethods(this);
  }

  readonly id: string;
  readonly tier = "latent";
  readonly deletions: MissedDeletions;
  readonly #dependencies: LinkExchangeDependencies;
  readonly #gossip: SporeGossip<PeerLink>;
  readonly #sending = new Set<PeerLink>();
  /** The links whose peers have said that they do not run this plugin. */
  readonly #declined = new WeakSet<PeerLink>();
  /** Unacknowledged marks, by number. */
  readonly #marks = new Map<number, { readonly link: PeerLink; readonly heard: () => void }>();
  readonly #sessions = new Map<PeerLink, PromiseWithResolvers<SporeOutcome | undefined>>();
  readonly #stop = new DisposableStack();
  readonly #ended = new AbortController();
  #lastMark = 0;

  constructor(dependencies: LinkExchangeDependencies) {
    const { id, self, type, host, spores, peers, isAlive, config } = this.#dependencies =
      dependencies;
    this.id = id;
    this.deletions = this.#stop.use(this.#watchForMissedDeletions());
    const boot = this.#stop.use(
      new BootGate(host, dependencies.booting, () => {
        for (const kind of ["node", "services"]) gossip.spread(`${kind}/${self}`);
      }),
    );
    const wake = (link: PeerLink) => void (this.#sending.has(link) || this.#send(link));
    const announcements = this.#stop.use(
      new Announcements({ host, type, nodes: () => spores.table.origins, wake }),
    );
    const gossip: SporeGossip<PeerLink> = this.#gossip = new SporeGossip<PeerLink>({
      table: spores.table,
      fanout: () => config().fanout,
      links: () => this.links(),
      isThere: (node) => peers.link(node) !== undefined || isAlive(node),
      random: () => host.random(),
      wake,
      wakeSoon: (link) => announcements.add(link),
      wakeForBeat: (link: PingedLink) => {
        // A hub would otherwise be woken by each node's comparison.
        if (link.withNextPong === undefined || !announcements.isHub(link)) wake(link);
        else link.withNextPong(config().interval / 2, () => wake(link));
      },
      isHub: (link) => announcements.isHub(link),
      withholds: (held, link) =>
        this.deletions.withholds(held.spore, link!) ||
        !boot.isOpen && held.spore.origin === self && offersNothing(held),
      answer: (link, bytes) => trySend(link, lastInLine, bytes),
      refused: (link, refusal) => host.emit(sporeRefused, { ...refusal, from: link.peer.id }),
      exchanged: (link, outcome) => this.#exchanged(link, outcome),
      heard: (link, mark) => this.#heard(link, mark),
    });
    this.#stop.use(peers.handle(frameType, {
      message: (link, fields, body) => this.#handleMessage(link, fields, body),
    }));
    this.#stop.use(host.on(sporeChanged, ({ held: { spore }, gone }) => {
      if (!gone && spore.tier === "latent" && spore.origin === self) gossip.spread(spore.key);
    }));
    this.#stop.use(host.on(linkUp, (link) => this.#begin(link)));
    this.#stop.use(host.on(linkDown, ({ link }) => {
      spores.table.heard(link.peer.id, 0, spores.now);
      this.#forget(link);
    }));
    this.#stop.use(repeatEvery(host, () => config().interval, () => this.#beat()));
    for (const link of peers.links()) gossip.exchange(link);
  }

  async exchange(signal: AbortSignal): Promise<SporeExchangeResult> {
    signal.throwIfAborted();
    const gossip = this.#gossip;
    const [link] = this.links().toSorted((a, b) => gossip.faults(a) - gossip.faults(b));
    if (link === undefined) {
      throw new MycnetError("unavailable", "this node is not connected to any node that gossips");
    }
    return await this.#exchangeWith(link, signal);
  }

  /** Returns the usable links, except to peers that do not gossip. */
  links(): PeerLink[] {
    return this.#dependencies.peers.links().filter((it) => !this.#declined.has(it));
  }

  #beat(): void {
    this.#renew();
    this.#gossip.handleBeat(this.#dependencies.spores.now);
  }

  #renew(): void {
    (this.#dependencies.spores as Partial<NodeSpores>).renew?.("gossip");
  }

  #begin(link: PeerLink): void {
    const { host, spores } = this.#dependencies;
    host.emit(exchangeBegan, link);
    this.#gossip.handleLinkUp(link, spores.now);
  }

  #handleMessage(link: PeerLink, { route }: MessageFields, body: Uint8Array): void {
    if (route === noGossipFields.route) {
      this.#declined.add(link);
      return this.#forget(link);
    }
    if (this.#declined.has(link)) {
      // The peer has started the plugin since, and has missed the start of the link.
      this.#declined.delete(link);
      this.deletions.greet(link);
      this.#begin(link);
    }
    if (route === continuityFields.route) return this.deletions.handleMessage(link, body);
    const { now } = this.#dependencies.spores;
    this.deletions.receiveFrom(link, () => this.#gossip.handleMessage(link, body, now));
  }

  #watchForMissedDeletions(): MissedDeletions {
    const { host, spores } = this.#dependencies;
    return new MissedDeletions({
      ...this.#dependencies,
      continuity: (spores as Partial<NodeSpores>).continuity ?? new Continuity(host),
      links: () => this.links(),
      renew: () => this.#renew(),
      send: (link, body) => trySend(link, continuityFields, body),
      synchronize: async (link, signal = this.#ended.signal) => {
        // A session that is under way may have passed the latest changes.
        await this.#exchangeWith(link, signal);
        await this.#exchangeWith(link, signal);
      },
    });
  }

  async #exchangeWith(link: PeerLink, signal: AbortSignal): Promise<SporeExchangeResult> {
    const { host } = this.#dependencies;
    const session = this.#sessions.get(link) ?? Promise.withResolvers();
    this.#sessions.set(link, session);
    this.#gossip.exchange(link);
    const partner = link.peer.id;
    const limit = { host, ms: sessionMs, what: partner, signal };
    const outcome = await withTimeout(limit, (late) => orAborted(session.promise, late));
    if (outcome === undefined && this.#declined.has(link)) {
      throw new MycnetError("unavailable", `${partner} does not run the latent plugin`);
    }
    if (outcome === undefined) {
      throw new MycnetError("link_lost", `the link to ${partner} was lost`);
    }
    return { tier: "latent", partner, ...outcome };
  }

  ask(link: PeerLink, key: string): void {
    this.#gossip.ask(link, key);
  }

  async synchronize(limitMs: number): Promise<void> {
    const { host } = this.#dependencies;
    // In the same order on every node, so that two which have many such links choose the same.
    const hubs = this.links().filter((it) => it.peer.type === "sclerotia")
      .sort((a, b) => a.peer.id < b.peer.id ? -1 : 1).slice(0, maxSynchronized);
    const compared = Promise.allSettled(
      hubs.map((it) => this.#compareAfresh(it, this.#ended.signal)),
    );
    await Promise.all([
      this.heard(limitMs),
      raceTimeout<unknown>(host, limitMs, compared, () => {}),
    ]);
  }

  /** A session that is under way may have passed the latest changes, so another one follows it. */
  async #compareAfresh(link: PeerLink, signal: AbortSignal): Promise<void> {
    if (this.#sessions.has(link)) await this.#exchangeWith(link, signal);
    await this.#exchangeWith(link, signal);
  }

  async heard(limitMs: number): Promise<void> {
    const { host } = this.#dependencies;
    const links = this.links();
    if (links.length === 0 || limitMs <= 0) return;
    const first = this.#lastMark + 1;
    const all = links.map((link) =>
      new Promise<void>((heard) => {
        this.#marks.set(++this.#lastMark, { link, heard });
        this.#gossip.mark(link, this.#lastMark);
      })
    );
    await raceTimeout(host, limitMs, Promise.all(all), () => []);
    links.forEach((_, at) => this.#marks.delete(first + at));
  }

  [Symbol.dispose](): void {
    this.#ended.abort();
    this.#stop.dispose();
    for (const { heard } of this.#marks.values()) heard();
    for (const { resolve } of this.#sessions.values()) resolve(undefined);
  }

  /**
   * Sends a link's queued messages while it is writable. Messages written in one turn go out
   * together.
   */
  async #send(link: PeerLink): Promise<void> {
    const { signal } = this.#ended;
    this.#sending.add(link);
    try {
      while (!signal.aborted) {
        await link.writable(signal, 0, "normal");
        const message = this.#gossip.poll(link, this.#dependencies.spores.now);
        if (message === undefined) return;
        link.send(frameType, noFields, message);
      }
    } catch {
      this.#forget(link); // The link is closing. Its replacement starts a new comparison.
    } finally {
      this.#sending.delete(link);
    }
  }

  #forget(link: PeerLink): void {
    this.#gossip.handleLinkDown(link);
    this.#heard(link, Infinity);
    this.#exchanged(link, undefined);
  }

  #heard(link: PeerLink, upTo: number): void {
    for (const [mark, it] of this.#marks) if (it.link === link && mark <= upTo) it.heard();
  }

  #exchanged(link: PeerLink, outcome: SporeOutcome | undefined): void {
    this.#sessions.get(link)?.resolve(outcome);
    this.#sessions.delete(link);
    this.#dependencies.host.emit(exchangeEnded, { link, isComplete: outcome !== undefined });
    const keys = (outcome?.merged ?? [])
      .filter((it) => it.startsWith("store/") && !it.startsWith(`store/${presenceStore}/`));
    if (keys.length > 0) this.#dependencies.host.emit(sporesCaughtUp, { from: link.peer.id, keys });
  }
}
