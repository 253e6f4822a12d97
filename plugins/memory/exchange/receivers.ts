/**
 * The receiving ends of all page channels.
 *
 * A receipt only counts the messages on its link. A rejected chunk is therefore answered by
 * `memory.end` first, on the same link, so that the sender ends the channel before it reads the
 * receipt.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import { messageTypes } from "@mycnet/protocols/frame";
import { PageReceiver } from "@mycnet/protocols/pages";
import {
  FairShareQuota,
  type Host,
  type PageTarget,
  type PeerLink,
  repeatEvery,
  textOf,
} from "../../../core/mod.ts";
import type { ExchangeConfig } from "./config.ts";
import { zstd } from "./zstd.ts";

/** Maximum channels processed from one check. */
const maxChannels = 1024;
const unknown = "the receiver does not accept pages on this channel";

interface IncomingChannel {
  readonly node: string;
  readonly id: string;
  readonly target: PageTarget;
  readonly receiver: PageReceiver;
  readonly timer: Disposable;
  /** This channel's part of its node's quota. */
  excessBytes: number;
  isHeard: boolean;
  /** Counted in checks, so that a pause of this process is not taken for silence. */
  silentMs: number;
}

/** Applies incoming chunks to their targets, and sends receipts. */
export class Receivers implements Disposable {
  readonly #host: Host;
  readonly #config: ExchangeConfig;
  /** By node and id. */
  readonly #channels = new Map<string, IncomingChannel>();
  /** The links that have delivered messages, with the number not yet acknowledged. */
  readonly #links = new Map<PeerLink, { owed: number; isBroken: boolean }>();
  /**
   * The quota of pending bytes, by node. A limit per channel alone would grow with the number of
   * channels.
   */
  readonly #excess = new FairShareQuota(2 * PageReceiver.maxExcessBytes);

  constructor(host: Host, config: ExchangeConfig) {
    this.#host = host;
    this.#config = config;
  }

  accept(node: string, id: string, target: PageTarget): Disposable {
    const config = this.#config;
    const timer = repeatEvery(this.#host, () => config.healthCheckInterval, () => {
      channel.silentMs += config.healthCheckInterval;
      const limitMs = config.silenceTimeout + (channel.isHeard ? 0 : config.connectionTimeout);
      if (channel.silentMs > limitMs) {
        this.lose(node, id, `no message from "${node}" for ${limitMs} ms`);
      }
    });
    const receiver = new PageReceiver(() => target.bytes, zstd, (...it) => target.applied(...it));
    const channel: IncomingChannel = {
      node,
      id,
      target,
      receiver,
      timer,
      excessBytes: 0,
      isHeard: false,
      silentMs: 0,
    };
    this.#channels.set(`${node} ${id}`, channel);
    return { [Symbol.dispose]: () => void this.#close(node, id) };
  }

  handleChunk(link: PeerLink, id: string, bytes: Uint8Array): void {
    this.#count(link);
    try {
      const channel = this.#markActive(link, id);
      if (channel === undefined) return;
      channel.receiver.handleChunk(bytes);
      const more = channel.receiver.excessBytes - channel.excessBytes;
      if (more < 0) this.#excess.give(channel.node, -more);
      if (more > 0 && !this.#excess.take(channel.node, more)) {
        throw new RangeError(`too many pending chunks from "${channel.node}"`);
      }
      channel.excessBytes += more;
    } catch (error) {
      this.#send(link, "memory.end", textOf(error), id);
      this.lose(link.peer.id, id, textOf(error));
    }
  }

  handleCheck(link: PeerLink, body: Uint8Array): void {
    this.#count(link);
    const ids = decode(body);
    if (!Array.isArray(ids)) return;
    for (const id of ids.slice(0, maxChannels)) this.#markActive(link, textOf(id));
  }

  /** Closes a channel, and tells its target why. */
  lose(node: string, id: string, reason: string): void {
    this.#close(node, id)?.target.lost(reason);
  }

  [Symbol.dispose](): void {
    for (const { node, id } of this.#channels.values()) this.#close(node, id);
  }

  #close(node: string, id: string): IncomingChannel | undefined {
    const channel = this.#channels.get(`${node} ${id}`);
    this.#channels.delete(`${node} ${id}`);
    channel?.timer[Symbol.dispose]();
    this.#excess.give(node, channel?.excessBytes ?? 0);
    return channel;
  }

  #markActive(link: PeerLink, id: string): IncomingChannel | undefined {
    const channel = this.#channels.get(`${link.peer.id} ${id}`);
    if (channel === undefined) return void this.#send(link, "memory.end", unknown, id);
    channel.isHeard = true;
    channel.silentMs = 0;
    return channel;
  }

  /**
   * Sends one receipt for all messages of an event loop turn, since writing it costs as much as
   * reading a chunk.
   */
  #count(link: PeerLink): void {
    const account = this.#links.get(link) ?? this.#addLink(link);
    if (account.owed++ > 0) return;
    void this.#host.barrier().then(() => {
      this.#send(link, "memory.receipt", account.owed);
      account.owed = 0;
    });
  }

  #addLink(link: PeerLink) {
    const account = { owed: 0, isBroken: false };
    const node = link.peer.id;
    this.#links.set(link, account);
    void link.gone?.then(() => {
      this.#links.delete(link);
      if (this.#links.keys().some(({ peer }) => peer.id === node)) return;
      for (const it of [...this.#channels.values()]) {
        if (it.node === node && it.isHeard) this.lose(node, it.id, `all links to "${node}" closed`);
      }
    });
    return account;
  }

  /**
   * Sends a message. After a failed send nothing more is sent, because a later receipt would be
   * misread.
   */
  #send(link: PeerLink, name: keyof typeof messageTypes, value: unknown, route?: string): void {
    const account = this.#links.get(link);
    if (account === undefined || account.isBroken) return;
    try {
      link.send(messageTypes[name], { route }, encode(value));
    } catch (error) {
      account.isBroken = true;
      void link.drain(textOf(error));
    }
  }
}
