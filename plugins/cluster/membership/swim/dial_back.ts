/**
 * Finds out whether other nodes can connect to this node's gossip port, as libp2p's AutoNAT does.
 *
 * A member that nobody can probe would be declared dead again and again, and many of them would
 * keep SWIM from noticing real failures. So this node asks a linked node to connect to its port. If
 * nothing arrives, it stays out of gossip, and is a member through its links (member_view.ts). It
 * keeps asking, and returns to gossip once a connection arrives.
 */
import { messageTypes } from "@mycnet/protocols/frame";
import {
  backoffMs,
  Condition,
  hasIp,
  type Host,
  type IncomingExchange,
  type IncomingHandlers,
  LazyTimer,
  type PeerLink,
  type Peers,
  peerUp,
  raceTimeout,
  slowdownOf,
  withTimeout,
} from "../../../../core/mod.ts";
import type { GossipPort } from "./failover_port.ts";

/** The timeout of a dial-back, in ms. It allows for one lost SYN. */
const dialMs = 2000;
/** How long a new worker waits for a link before it joins without a check, in ms. */
const linkWaitMs = 3000;
/** After this many failed dial-backs, no further node is asked. */
const enoughFailures = 2;
const maxAsked = 4;
/** How long any connection that has arrived outweighs failed checks, in ms. Packet loss fails them too. */
const evidenceMs = 60_000;
const rechecks = { initial: 10_000, cap: 300_000, least: 0.5 };
const noItems = { item() {}, end() {}, writable() {} };

/** `declined`: the peer does not gossip. */
type Outcome = "reached" | "failed" | "declined" | "unanswered";

/** A gossip port that can be muted. To the protocol, that is a partition. */
export class GatedPort implements GossipPort {
  isMuted = false;
  /** The number of inbound connections, including those that were closed because it was muted. */
  arrivals = 0;
  readonly arrived: Condition = new Condition();
  readonly #port: GossipPort;

  constructor(port: GossipPort) {
    this.#port = port;
  }

  readonly send: GossipPort["send"] = (to, bytes) => this.isMuted || this.#port.send(to, bytes);

  readonly receive: GossipPort["receive"] = (handler) =>
    this.#port.receive((bytes, from) => {
      if (!this.isMuted) handler(bytes, from);
    });

  readonly dial: GossipPort["dial"] = (to, options) =>
    this.isMuted
      ? Promise.reject(new Error("this node does not gossip, because others cannot connect to it"))
      : this.#port.dial(to, options);

  readonly accept: GossipPort["accept"] = (handler) =>
    this.#port.accept((connection) => {
      this.arrivals++;
      this.arrived.changed();
      if (this.isMuted) connection.destroy();
      else handler(connection);
    });
}

interface DialBackDependencies {
  readonly host: Host;
  readonly peers: Peers;
  readonly port: GatedPort;
  /** True if the first join waits for a check. */
  readonly checksFirst: boolean;
  /** This node's gossip address. */
  address(): string;
  /** False while this node must gossip, whatever a check finds. */
  mayDialOut(): boolean;
  /** Called when {@linkcode DialBack.phase} has changed. */
  changed(): void;
}

/** Checks this node's gossip port, and those of the peers that ask. */
export class DialBack implements Disposable {
  phase: "undecided" | "gossiping" | "dial-out";
  readonly #deps: DialBackDependencies;
  readonly #timer: LazyTimer;
  readonly #owned = new DisposableStack();
  readonly #stop = new AbortController();
  /** The peers whose port is being dialled. */
  readonly #serving = new Set<string>();
  #check: "passed" | "due" | "running";
  #attempts = 0;
  #notBeforeMs = 0;
  /** When a check has last found that connections have arrived, at which address, and how many. */
  #evidence = { atMs: -Infinity, address: "", arrivals: 0 };

  constructor(deps: DialBackDependencies) {
    const { host, peers, checksFirst } = this.#deps = deps;
    this.phase = checksFirst ? "undecided" : "gossiping";
    this.#check = checksFirst ? "due" : "passed";
    this.#timer = this.#owned.use(new LazyTimer(host, () => void this.#run()));
    this.#owned.use(host.on(peerUp, () => this.#schedule()));
    if (checksFirst) this.#timer.by(host.now() + (peers.links().length > 0 ? 0 : linkWaitMs));
  }

  /** Checks again, because this node has moved or was suspected. */
  doubt(): void {
    if (this.#check === "passed") this.#check = "due";
    if (this.phase !== "undecided") this.#schedule();
  }

  /** Connects to a peer's gossip port, sends nothing, and tells the peer whether that worked. */
  serve(exchange: IncomingExchange, address = ""): IncomingHandlers | undefined {
    const { host, port } = this.#deps;
    const { id, type } = exchange.link.peer;
    if (type === "hyphae" || port.isMuted || !hasIp(address)) {
      return void exchange.reset("unhandled", "this node does not check that gossip address");
    }
    if (this.#serving.has(id)) return void exchange.reset("overloaded", "a check is running");
    this.#serving.add(id);
    port.dial(address, { signal: this.#stop.signal, timeoutMs: slowdownOf(host) * dialMs })
      .then((connection) => connection.close())
      .then(() => exchange.respond(Uint8Array.of(1)), () => exchange.respond(Uint8Array.of(0)))
      .catch(() => exchange.reset("overloaded", "the link is full"))
      .finally(() => this.#serving.delete(id));
    return { ...noItems, closed() {} };
  }

  [Symbol.dispose](): void {
    this.#stop.abort();
    this.#owned.dispose();
  }

  #schedule(): void {
    if (this.#check === "due" && !this.#owned.disposed) this.#timer.by(this.#notBeforeMs);
  }

  async #run(): Promise<void> {
    const { host, mayDialOut } = this.#deps;
    this.#check = "running";
    const outcomes = await this.#askPeers();
    if (this.#owned.disposed) return;
    const isReached = outcomes.includes("reached");
    const isDeclined = outcomes.length > 0 && outcomes.every((it) => it === "declined");
    const isClosed = !this.#hasRecentArrival() && outcomes.includes("failed");
    if (isReached || isDeclined) this.#enter("gossiping");
    else if (isClosed && mayDialOut()) this.#enter("dial-out");
    else if (this.phase === "undecided") this.#enter("gossiping");
    this.#check = isReached ? "passed" : "due";
    if (outcomes.length === 0) return; // The next link starts a check.
    if (isReached) this.#attempts = 0;
    this.#notBeforeMs = host.now() + backoffMs(rechecks, this.#attempts++, host.random());
    this.#schedule();
  }

  /** True if a connection has arrived lately, and this node has not moved since. */
  #hasRecentArrival(): boolean {
    const { host, port: { arrivals } } = this.#deps;
    const address = this.#deps.address();
    const hasMoved = this.#evidence.address !== "" && this.#evidence.address !== address;
    if (hasMoved) this.#evidence = { atMs: -Infinity, address, arrivals };
    if (arrivals > this.#evidence.arrivals) {
      this.#evidence = { atMs: host.now(), address, arrivals };
    }
    return host.now() - this.#evidence.atMs < evidenceMs;
  }

  #enter(phase: "gossiping" | "dial-out"): void {
    const { host, port, address, changed } = this.#deps;
    if (phase === this.phase) return;
    if (phase === "dial-out") {
      host.log.info("Other nodes cannot connect to this node; it is a member through its links.", {
        address: address(),
        remedy: "Behind NAT, none is needed. Otherwise open that port for UDP and TCP, or set " +
          "node.advertiseAddress.",
      });
    } else if (this.phase === "dial-out") host.log.info("This node gossips again.");
    this.phase = phase;
    port.isMuted = phase === "dial-out";
    changed();
  }

  /** Asks one peer after another, full nodes first. */
  async #askPeers(): Promise<Outcome[]> {
    const asked = new Set<string>();
    const outcomes: Outcome[] = [];
    while (asked.size < maxAsked && !this.#owned.disposed) {
      const links = this.#deps.peers.links().filter(({ peer, info }) =>
        peer.type !== "hyphae" && info.via === undefined && !asked.has(peer.id)
      );
      const link = links.find(({ peer }) => peer.type === "sclerotia") ?? links[0];
      if (link === undefined) break;
      asked.add(link.peer.id);
      outcomes.push(await this.#ask(link));
      const failures = outcomes.filter((it) => it === "failed").length;
      if (outcomes.includes("reached") || failures >= enoughFailures) break;
    }
    return outcomes;
  }

  async #ask(link: PeerLink): Promise<Outcome> {
    const { host, port } = this.#deps;
    const before = port.arrivals;
    const hasArrived = (): boolean => port.arrivals > before;
    const outcome = await this.#request(link).catch((): Outcome => "unanswered");
    if (outcome !== "reached") return outcome;
    // At a private address, the peer may have reached another machine.
    const { signal } = this.#stop;
    const limit = { host, ms: slowdownOf(host) * dialMs, what: link.peer.id, signal };
    await withTimeout(limit, (late) => port.arrived.until(hasArrived, late)).catch(() => {});
    return hasArrived() ? "reached" : "failed";
  }

  async #request(link: PeerLink): Promise<Outcome> {
    const { host, address } = this.#deps;
    const { promise, resolve } = Promise.withResolvers<Outcome>();
    const fields = { route: address() };
    const exchange = link.open(messageTypes["node.members"], fields, new Uint8Array(), false, {
      ...noItems,
      response: (_, body) => resolve(body[0] === 1 ? "reached" : "failed"),
      failure: () => resolve("declined"),
      closed: ({ code }) => resolve(code === "unhandled" ? "declined" : "unanswered"),
    });
    return await raceTimeout(host, 3 * slowdownOf(host) * dialMs, promise, () => {
      exchange.reset("deadline_exceeded");
      return "unanswered";
    });
  }
}
