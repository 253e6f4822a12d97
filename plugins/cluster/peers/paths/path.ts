/** One path to a peer, on the dialler's side. */
import type { PathMonitor } from "@mycnet/protocols/paths";
import type { ChannelMessage } from "@mycnet/protocols/resume";
import { backoffMs, type Connection } from "../../../../core/mod.ts";
import type { Channel } from "./channel.ts";
import type { PathsContext } from "./context.ts";
import type { LinkGroup } from "./group.ts";
import { openChannel } from "./join.ts";

/** Redial delays for a path that has worked, and for an address that never has. */
const redial = { initial: 100, cap: 2000, least: 0.5 };
const deadEnd = { initial: 2000, factor: 4, cap: 120_000, least: 0.5 };
/** A failed path's channel is replaced after this silence: TCP's own retries grow too rare. */
const staleMs = 3000;

/** The ends of a connection. */
export type Ends = Pick<Connection, "transport" | "localAddress" | "remoteAddress" | "via">;

/** Returns a copy of a connection's ends. Those of a link change when it moves. */
export function endsOf({ transport, localAddress, remoteAddress, via }: Ends): Ends {
  return { transport, localAddress, remoteAddress, via };
}

/** Keeps a channel open on one path, and probes it. */
export class Path {
  readonly monitor: PathMonitor;
  /** The addresses on this network, the preferred transport first. */
  addresses: readonly string[];
  /** The ends of the latest connection on this path. Undefined if it has never had one. */
  connection: Ends | undefined;
  /** The number of consecutive dials that have failed. */
  failures = 0;
  readonly #context: PathsContext;
  readonly #group: LinkGroup;
  #channel: Channel | undefined;
  #working: string | undefined;
  #dialling = false;
  #dialAtMs = -Infinity;

  constructor(
    context: PathsContext,
    group: LinkGroup,
    monitor: PathMonitor,
    addresses: readonly string[],
  ) {
    this.#context = context;
    this.#group = group;
    this.monitor = monitor;
    this.addresses = addresses;
  }

  /** Dials the path's channel if it has none, and the backoff allows. */
  maintain(signal: AbortSignal, connected?: () => void): void {
    const { host } = this.#context;
    const channel = this.#channel;
    if (channel !== undefined) {
      const silentMs = host.now() - (this.#group.channels.get(channel) ?? 0);
      if (this.monitor.failed && silentMs >= staleMs) channel.close("the path has failed");
      return;
    }
    // A path is not judged before its first dial has ended, which may try several transports.
    if (this.connection === undefined && this.failures === 0) {
      this.monitor.disconnected(true, host.now());
    }
    if (this.#dialling || host.now() < this.#dialAtMs) return;
    this.#dialling = true;
    this.dial(signal).then((it) => {
      this.#adopt(it);
      connected?.();
    }, () => {
      // Addresses that lead nowhere are normal, so this is neither logged nor counted.
      if (!signal.aborted) this.#backOff();
    }).finally(() => this.#dialling = false);
  }

  /** Opens a new channel over the first transport that works. */
  async dial(signal: AbortSignal): Promise<Channel> {
    const working = this.addresses.filter((it) => it === this.#working);
    let failure: unknown = new Error("the path has no address");
    for (const address of new Set([...working, ...this.addresses])) {
      try {
        const channel = await openChannel(this.#context, this.#group, address, signal);
        this.#working = address;
        return channel;
      } catch (error) {
        signal.throwIfAborted();
        failure = error;
      }
    }
    throw failure;
  }

  /** Hands over the standby connection, if there is one. A new one is dialled next. */
  takeChannel(): Channel | undefined {
    const channel = this.#channel;
    this.#channel = undefined;
    if (channel !== undefined) this.monitor.disconnected(true, this.#context.host.now());
    return channel;
  }

  probe(nowMs: number): void {
    for (const { id, padding } of this.monitor.probes(nowMs)) {
      const counts = padding === 0 ? this.#group.counts() : undefined;
      const wantsPadding = this.monitor.hasStalled || undefined;
      this.send({ type: "probe", id, counts, wantsPadding }, padding);
    }
  }

  send(message: ChannelMessage, padding = 0): void {
    this.#channel?.send(message, padding);
  }

  close(): void {
    this.#channel?.close("the path is no longer needed");
  }

  /** Closes the channel, and treats the path as new when it is next needed. */
  reset(): void {
    this.close();
    this.connection = undefined;
    this.failures = 0;
    this.#dialAtMs = -Infinity;
  }

  #backOff(): void {
    const { host } = this.#context;
    const backoff = this.connection === undefined ? deadEnd : redial;
    this.#dialAtMs = host.now() + backoffMs(backoff, this.failures++, host.random());
  }

  #adopt(channel: Channel): void {
    if (!channel.open) return this.#backOff();
    const { host } = this.#context;
    this.#channel = channel;
    this.connection = channel.carrier.connection;
    this.monitor.connected();
    channel.events = {
      message: (message) => {
        this.#group.heard(channel, message);
        if (message.type !== "echo") return;
        this.failures = 0;
        this.monitor.echo(message.id, host.now());
      },
      closed: (reason, invalid) => {
        const address = this.#working;
        if (invalid) host.log.warn("Closed a path after invalid input.", { address, reason });
        this.#channel = undefined;
        this.monitor.disconnected(false, host.now());
        this.#backOff();
        this.#group.left(channel, false);
      },
    };
    this.probe(host.now());
  }
}
