/**
 * The links to one node, kept while a channel to it is open.
 *
 * All paths are dialled at once, and one link is enough. Failed and lost links are redialled in the
 * background. When the last link is lost, or none has answered for `silenceTimeout`, the bundle
 * ends with its channels. Silence is counted in checks, so a pause of this process is not mistaken
 * for it.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import { messageTypes } from "@mycnet/protocols/frame";
import { type Parcel, Striping } from "@mycnet/protocols/pages";
import {
  backOff,
  Condition,
  type Host,
  MycnetError,
  type PathStatus,
  type PeerLink,
  type Peers,
  type PrivateLink,
  relayAddress,
  repeatEvery,
  textOf,
  type Transport,
} from "../../../core/mod.ts";
import type { ExchangeConfig } from "./config.ts";

/** Maximum direct addresses used. */
const maxAddresses = 4;
/** How long dialling pauses after `maxRetryAttempts` failures. */
const dialPauseMs = 600_000;

export interface BundleSetup {
  readonly host: Host;
  readonly config: ExchangeConfig;
  readonly peers: Peers;
  readonly transports: Iterable<Transport>;
  readonly node: string;
  ended(): void;
}

/** The links to one address. */
interface NetworkPath {
  readonly links: Set<PrivateLink>;
  /** Aborts when the address is no longer dialled. */
  readonly wanted: AbortController;
  /** Why the latest dial failed. */
  problem?: string;
  /** Bytes sent over links that have closed. */
  pastBytes: number;
  measuredBytes: number;
  throughput: number;
}

/** The links over all paths to one node, kept while a channel to it is open. */
export class Bundle {
  /** The open channels, by id. */
  readonly channels = new Map<string, { end(error: MycnetError): void }>();
  readonly striping: Striping<PrivateLink, Parcel & { readonly id: string }>;
  /** Signalled when a link comes up, and when chunks are sent or acknowledged. */
  readonly progress = new Condition();
  readonly #setup: BundleSetup;
  readonly #paths = new Map<string, NetworkPath>();
  readonly #links = new Map<PeerLink, PrivateLink>();
  readonly #over = new AbortController();
  readonly #timers = new DisposableStack();
  #dials = 0;
  #measuredMs: number;
  #isDue = false;

  constructor(setup: BundleSetup) {
    const { host, config } = this.#setup = setup;
    const { maxLatency, maxPacketLoss, consecutiveFailures } = config.failureThresholds;
    this.striping = new Striping({
      strategy: config.loadBalancing,
      maxLatencyMs: maxLatency,
      maxLoss: maxPacketLoss,
      consecutiveFailures,
    });
    this.#measuredMs = host.now();
    this.#timers.use(repeatEvery(host, () => config.healthCheckInterval, () => this.#check()));
    this.#timers.use(repeatEvery(host, () => config.bandwidthMonitorInterval, () => {
      this.#measure();
      this.#findPaths();
    }));
    this.#findPaths();
  }

  /** Resolves once a link is up. @throws `no_connections_available`. */
  async linked(): Promise<void> {
    await this.progress.until(() => this.#links.size > 0 || this.#dials === 0, this.#over.signal);
    if (this.#links.size > 0) return;
    const reasons = [...this.#paths].map(([address, { problem }]) => `${address}: ${problem}`);
    throw new MycnetError(
      "no_connections_available",
      `no path to "${this.#setup.node}": ${reasons.join("; ") || "no address is known"}`,
    );
  }

  /** Sends the queued chunks in a microtask, so that the caller's writers do not wait for it. */
  flush(): void {
    if (this.#isDue) return;
    this.#isDue = true;
    queueMicrotask(() => {
      this.#isDue = false;
      for (let next; (next = this.striping.poll(this.#setup.host.now())) !== undefined;) {
        this.#send(next.way, "memory.chunk", next.parcel.pack(), next.parcel.id);
      }
      this.progress.changed();
    });
  }

  handleReceipt(by: PeerLink, body: Uint8Array): void {
    const link = this.#links.get(by);
    if (link === undefined) return;
    try {
      this.striping.handleReceipt(link, Number(decode(body)), this.#setup.host.now());
    } catch (error) {
      void link.destroy(textOf(error));
    }
    this.flush();
  }

  /** Removes a channel and tells the other end. The last channel ends the bundle. */
  leave(id: string): void {
    this.channels.delete(id);
    this.striping.withdraw((parcel) => parcel.id === id);
    for (const link of this.#links.values()) this.#send(link, "memory.end", encode("closed"), id);
    if (this.channels.size === 0) this.end(new MycnetError("closed", "nothing is left to send"));
    else this.flush();
  }

  /** Ends all channels and links. */
  end(error: MycnetError): void {
    if (this.#over.signal.aborted) return;
    this.#over.abort(error);
    this.#timers.dispose();
    this.#setup.ended();
    for (const channel of this.channels.values()) channel.end(error);
    for (const { wanted } of this.#paths.values()) wanted.abort();
    // Deferred, so that the last channel's `memory.end` is sent first.
    void this.#setup.host.barrier().then(() => {
      for (const link of this.#links.values()) void link.destroy(error.message);
    });
  }

  paths(): PathStatus[] {
    return [...this.#paths].map(([address, { links, pastBytes, throughput, problem }]) => {
      const all = [...links].map((link) => this.striping.figures(link));
      const has = (health: string) => all.some((it) => it.health === health);
      return {
        address,
        links: links.size,
        health: (["healthy", "degraded"] as const).find(has) ?? "failed",
        throughput,
        latencyMs: all.reduce((sum, it) => sum + it.latencyMs / all.length, 0),
        share: all.reduce((sum, it) => sum + it.share, 0),
        bytes: all.reduce((sum, it) => sum + it.bytes, pastBytes),
        ...(links.size === 0 && problem !== undefined && { problem }),
      };
    });
  }

  #addresses(): string[] {
    const { peers, transports, node, config } = this.#setup;
    const known = peers.get(node)?.addresses ?? [];
    // A seed is often configured without the scheme that the node advertises.
    const isAlias = (address: string) => known.some((it) => it.endsWith(`://${address}`));
    const straight = known.filter((it) => !isAlias(it) && !it.startsWith("relay://"))
      .slice(0, maxAddresses);
    if (![...transports].some(({ scheme }) => scheme === "relay")) return straight;
    // Keep working relays, and replace failed ones with untried ones.
    const rank = (address: string) => {
      const path = this.#paths.get(address);
      return path === undefined ? 1 : path.links.size > 0 || path.problem === undefined ? 0 : 2;
    };
    const relays = peers.list()
      .filter(({ id, type, state }) => type === "rhizomorph" && state === "alive" && id !== node)
      .map(({ id }) => relayAddress(node, id))
      .sort((a, b) => rank(a) - rank(b));
    return [...straight, ...relays.slice(0, config.maxRelays)];
  }

  #findPaths(): void {
    const addresses = this.#addresses();
    for (const [address, { links, wanted }] of this.#paths) {
      if (links.size > 0 || addresses.includes(address)) continue;
      wanted.abort();
      this.#paths.delete(address);
    }
    for (const address of addresses) {
      if (this.#paths.has(address)) continue;
      const wanted = new AbortController();
      const path: NetworkPath = {
        links: new Set(),
        wanted,
        pastBytes: 0,
        measuredBytes: 0,
        throughput: 0,
      };
      this.#paths.set(address, path);
      void this.#keepLink(address, path, this.#setup.config.maxConnectionsPerNode - 1);
    }
  }

  /**
   * Keeps one link dialled. @param more Further links to start once this one is up; their
   * handshakes would delay it.
   */
  async #keepLink(address: string, path: NetworkPath, more = 0): Promise<void> {
    const { host, peers, node, config } = this.#setup;
    const { signal } = path.wanted;
    for (let failures = 0; !signal.aborted; failures++) {
      this.#dials++;
      const link = await peers.dialPrivate(node, address, config.connectionTimeout)
        .catch((error) => void (path.problem = textOf(error)));
      this.#dials--;
      if (link === undefined || signal.aborted) {
        void link?.destroy("the link is no longer needed");
        this.progress.changed();
      } else {
        for (; more > 0; more--) void this.#keepLink(address, path);
        await this.#use(link, path);
        failures = 0;
      }
      const { retryInterval, backoffMultiplier: factor, maxRetryAttempts } = config.recovery;
      const initial = failures < maxRetryAttempts ? retryInterval : dialPauseMs;
      await backOff(host, { initial, factor, cap: dialPauseMs, least: 0.8 }, failures, signal);
    }
  }

  /** Sends over a link until it is gone. */
  async #use(link: PrivateLink, path: NetworkPath): Promise<void> {
    const [twin] = path.links;
    path.links.add(link);
    this.#links.set(link, link);
    this.striping.add(link, this.#setup.host.now(), twin);
    this.#send(link, "memory.check", encode([...this.channels.keys()]));
    this.flush();
    await link.gone;
    path.links.delete(link);
    path.pastBytes += this.striping.figures(link).bytes;
    this.#links.delete(link);
    this.striping.remove(link);
    if (this.#links.size === 0) this.#lost("the last link was closed");
    else this.flush();
  }

  #check(): void {
    if (this.#links.size === 0) return;
    const { host, config: { healthCheckInterval, silenceTimeout } } = this.#setup;
    const open = encode([...this.channels.keys()]);
    for (const link of this.striping.check(host.now())) this.#send(link, "memory.check", open);
    if (this.striping.silentChecks * healthCheckInterval < silenceTimeout) this.flush();
    else this.#lost(`no link responded for ${silenceTimeout} ms`);
  }

  #measure(): void {
    const nowMs = this.#setup.host.now();
    for (const { address, bytes } of this.paths()) {
      const path = this.#paths.get(address)!;
      path.throughput = (bytes - path.measuredBytes) * 1000 / (nowMs - this.#measuredMs);
      path.measuredBytes = bytes;
    }
    this.#measuredMs = nowMs;
  }

  #lost(why: string): void {
    const message = `all paths to "${this.#setup.node}" were lost: ${why}`;
    this.end(new MycnetError("no_connections_remaining", message));
  }

  /** Receipts count messages, so a link that rejects one message is unusable and is destroyed. */
  #send(link: PrivateLink, name: keyof typeof messageTypes, body: Uint8Array, route?: string) {
    try {
      link.send(messageTypes[name], { route }, body, true);
    } catch (error) {
      void link.destroy(textOf(error));
    }
  }
}
