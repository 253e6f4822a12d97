/**
 * One WebSocket, which carries many response streams.
 *
 * Each stream has a window that its client refills, so an unread stream stalls no other and the
 * client's memory is bounded. A client may refill without reading, so all streams also pause while
 * the socket's own buffer is full. A socket whose client has stopped answering pings is closed.
 */
import type { Host, Timer } from "../../../../core/kernel/host.ts";
import { problem } from "../../../shared/http/problem.ts";
import type { ResponseStream } from "../http/response_stream.ts";
import { type Head, maxHeadLength, parseMessage } from "./messages.ts";

/** How much of a stream may be unread at the client, in characters of its messages. */
const windowLength = 256 * 1024;
/** The streams pause while the socket has more than this to send, in bytes. */
const maxBufferedBytes = 1024 * 1024;
/** The socket's buffer is measured each time that this many characters have been sent. */
const measureLength = 64 * 1024;
/** How often a full buffer is measured, in ms. A WebSocket has no event for an empty one. */
const pollMs = 20;
/** The time between pings, in ms. */
const pingMs = 15_000;
/** A client that sends nothing after this many pings is gone. */
const maxUnansweredPings = 3;

/** The close codes of RFC 6455 that a script may send are 1000 and those from 3000. */
const closeCodes = { normal: 1000, malformed: 4400, silent: 4408, tooLarge: 4413 } as const;

/** The part of a WebSocket that a connection uses. */
export type Socket = Pick<
  WebSocket,
  "send" | "close" | "bufferedAmount" | "readyState" | "onmessage" | "onerror" | "onclose"
>;

/** The answer to a stream's request. */
export type Opening =
  | { readonly requestId: string; readonly stream: ResponseStream }
  /** The refusal is a problem document as JSON text. */
  | { readonly requestId: string; readonly stream?: undefined; readonly refusal: string };

/** The gateway, as a connection sees it. */
export interface ConnectionOwner {
  readonly host: Host;
  limits(): { readonly maxCalls: number; readonly maxBodyBytes: number };
  /** Answers a stream's request. Never rejects. */
  open(head: Head, body: string | null | undefined, signal: AbortSignal): Promise<Opening>;
  /** The socket has closed, and has freed its buffer. */
  closed(): void;
}

/** The sending side of one stream. */
class Channel {
  /** Aborts when the client cancels the stream or is gone. */
  readonly cancelled = new AbortController();
  /** How many more characters may be sent. The last message may exceed it. */
  credit = windowLength;
  #waiting: (() => void) | undefined;

  /** Waits for the next {@linkcode wake}. */
  changed(): Promise<void> {
    return new Promise((resolve) => this.#waiting = resolve);
  }

  wake(): void {
    this.#waiting?.();
    this.#waiting = undefined;
  }

  cancel(): void {
    this.cancelled.abort();
    this.wake();
  }
}

/** Serves the streams of one socket. */
export class Connection {
  readonly #socket: Socket;
  readonly #owner: ConnectionOwner;
  readonly #channels = new Map<number, Channel>();
  readonly #pings: Timer;
  #unansweredPings = 0;
  /** True if it had no stream at the last ping, and has had none since. */
  #isUnused = false;
  #unmeasuredLength = 0;
  /** Set while the socket's buffer is full. */
  #congestion: Timer | undefined;
  /** Set once it drains. Resolves when it has no stream left. */
  #drained: PromiseWithResolvers<void> | undefined;
  /** True once its streams are cancelled. The socket may take longer to close. */
  #hasEnded = false;
  #isClosed = false;

  constructor(socket: Socket, owner: ConnectionOwner) {
    this.#socket = socket;
    this.#owner = owner;
    this.#pings = owner.host.every(pingMs, () => this.#ping());
    socket.onmessage = ({ data }) => this.#receive(data);
    socket.onerror = socket.onclose = () => this.#closed();
  }

  /**
   * Refuses further streams, and resolves when the open ones have ended. The client closes the
   * socket, so that a request that is on its way learns that it has not run.
   */
  drain(): Promise<void> {
    this.#drained ??= Promise.withResolvers();
    this.#send('[0,"drain"]');
    if (this.#channels.size === 0) this.#drained.resolve();
    return this.#drained.promise;
  }

  /** Cancels the streams, and closes the socket. */
  close(code: number = closeCodes.normal, reason = ""): void {
    if (this.#hasEnded) return;
    // Deno reports nothing about a socket whose client has left before the upgrade.
    if (this.#socket.readyState === WebSocket.CONNECTING) this.#closed();
    else this.#end();
    this.#socket.close(code, reason);
  }

  #closed(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#end();
    this.#owner.closed();
  }

  #end(): void {
    if (this.#hasEnded) return;
    this.#hasEnded = true;
    this.#pings[Symbol.dispose]();
    this.#congestion?.[Symbol.dispose]();
    for (const channel of this.#channels.values()) channel.cancel();
  }

  #ping(): void {
    if (this.#isUnused) return this.close();
    if (this.#unansweredPings >= maxUnansweredPings) {
      return this.close(closeCodes.silent, "no answer to pings");
    }
    this.#isUnused = this.#channels.size === 0;
    this.#unansweredPings++;
    this.#send('[0,"ping"]');
  }

  #receive(data: unknown): void {
    if (this.#hasEnded) return;
    const { maxBodyBytes, maxCalls } = this.#owner.limits();
    // A body is a string in JSON, where escapes may double its length.
    if (typeof data === "string" && data.length > 2 * maxBodyBytes + maxHeadLength) {
      return this.close(closeCodes.tooLarge, "the message exceeds maxBodyBytes");
    }
    const message = typeof data === "string" ? parseMessage(data) : undefined;
    if (message === undefined) return this.close(closeCodes.malformed, "malformed message");
    this.#unansweredPings = 0;
    const channel = this.#channels.get(message[0]);
    if (message[1] === "cancel") channel?.cancel();
    else if (message[1] === "credit" && channel !== undefined) {
      channel.credit += message[2];
      channel.wake();
    } else if (message[1] === "open") {
      if (channel !== undefined) this.close(closeCodes.malformed, "the stream's id is in use");
      // One client gets half of the calls, so only a flood of requests comes this far.
      else if (this.#channels.size >= 2 * maxCalls) this.close(closeCodes.tooLarge, "overloaded");
      else void this.#serve(message[0], message[2], message[3]);
    }
  }

  /** Answers one request. Never rejects. */
  async #serve(id: number, head: Head, body: string | null | undefined): Promise<void> {
    const channel = new Channel();
    const { signal } = channel.cancelled;
    this.#channels.set(id, channel);
    // A refusal has to wait for room too, or a client that never reads could pile them up.
    while (this.#congestion !== undefined && !signal.aborted) await channel.changed();
    if (!signal.aborted) {
      const opening = this.#drained ? this.#stopping() : await this.#owner.open(head, body, signal);
      const { requestId, stream } = opening;
      if (stream === undefined) this.#send(`[${id},"error",${opening.refusal},"${requestId}"]`);
      else {
        this.#isUnused = false;
        this.#send(`[${id},"open",null,"${requestId}"]`);
        await this.#pump(id, channel, stream);
      }
    }
    this.#channels.delete(id);
    if (this.#channels.size === 0) this.#drained?.resolve();
  }

  #stopping(): Opening {
    const refusal = { ...problem("closed", "the gateway is stopping"), mayHaveRun: false };
    return { requestId: this.#owner.host.id(), refusal: JSON.stringify(refusal) };
  }

  /** Sends a stream's items and its end. */
  async #pump(id: number, channel: Channel, stream: ResponseStream): Promise<void> {
    const { signal, encoding } = stream;
    const itemPrefix = `[${id},"item",`;
    signal.addEventListener("abort", () => channel.wake(), { once: true });
    try {
      while (true) {
        const item = await stream.next();
        if (item === undefined) break;
        while ((channel.credit <= 0 || this.#congestion !== undefined) && !signal.aborted) {
          await channel.changed();
        }
        signal.throwIfAborted();
        const prefix = item.name === "item" ? itemPrefix : `[${id},"${item.name}",`;
        const message = `${prefix}${item.text(encoding)}]`;
        channel.credit -= message.length;
        this.#send(message);
      }
      this.#send(`[${id},"end"]`);
    } catch (error) {
      const isWanted = !channel.cancelled.signal.aborted;
      if (isWanted) this.#send(`[${id},"error",${JSON.stringify(stream.problem(error))}]`);
    } finally {
      stream.finish();
    }
  }

  #send(message: string): void {
    if (this.#hasEnded || this.#socket.readyState !== WebSocket.OPEN) return;
    this.#socket.send(message);
    this.#unmeasuredLength += message.length;
    if (this.#unmeasuredLength < measureLength) return;
    this.#unmeasuredLength = 0;
    if (this.#socket.bufferedAmount <= maxBufferedBytes) return;
    this.#congestion ??= this.#owner.host.every(pollMs, () => this.#resumeIfDrained());
  }

  #resumeIfDrained(): void {
    if (this.#socket.bufferedAmount > maxBufferedBytes / 2) return;
    this.#congestion?.[Symbol.dispose]();
    this.#congestion = undefined;
    for (const channel of this.#channels.values()) channel.wake();
  }
}
