/**
 * One WebSocket, which carries many response streams.
 *
 * Each stream has a window that its client refills, so an unread stream stalls no other and the
 * client's memory is bounded. A client may refill without reading, so all streams also pause while
 * the socket's own buffer is full. A socket whose client has stopped answering pings is closed.
 */
import type { Host, Timer } from "../../../../core/mod.ts";
import { type Problem, problem } from "../../../shared/http/problem.ts";
import type { ResponseStream } from "../http/response_stream.ts";
import { type Head, maxHeadLength, openedId, parseMessage } from "./messages.ts";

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
/** How long a client may take to answer a close, in ms. Deno would wait for ever. */
const closeTimeoutMs = 5000;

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
  /** Takes memory for a request that has no answer yet, in characters. False if there is none. */
  reserve(length: number): boolean;
  release(length: number): void;
  /** Ends the TCP connection, where that is possible. */
  drop(): void;
  /** The socket has closed, or has been given up. */
  closed(): void;
}

/** Answers a stream's request. Never rejects. */
type Answer = (signal: AbortSignal) => Opening | Promise<Opening>;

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
  /** The channels whose stream was accepted. The gateway's limit on streams bounds them. */
  #accepted = 0;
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
  #closeTimeout: Timer | undefined;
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
    this.#end();
    // Deno reports nothing about a socket whose client has left before the upgrade.
    if (this.#socket.readyState === WebSocket.CONNECTING) this.#giveUp();
    else this.#closeTimeout = this.#owner.host.after(closeTimeoutMs, () => this.#giveUp());
    this.#socket.close(code, reason);
  }

  #giveUp(): void {
    this.#owner.drop();
    this.#closed();
  }

  #closed(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#closeTimeout?.[Symbol.dispose]();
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
    if (typeof data !== "string") return this.close(closeCodes.malformed, "malformed message");
    this.#unansweredPings = 0;
    // A body is a string in JSON, where escapes may double its length.
    const maxLength = 2 * this.#owner.limits().maxBodyBytes + maxHeadLength;
    const message = data.length > maxLength ? undefined : parseMessage(data);
    if (message === undefined) return this.#refuseUnreadable(openedId(data));
    const channel = this.#channels.get(message[0]);
    if (message[1] === "cancel") channel?.cancel();
    else if (message[1] === "credit" && channel !== undefined) {
      channel.credit += message[2];
      channel.wake();
    } else if (message[1] === "open") {
      this.#open(message[0], message[2], message[3], data.length);
    }
  }

  /** One bad request must not end the other streams, which may be those of other users. */
  #refuseUnreadable(id: number | undefined): void {
    if (id === undefined) return this.close(closeCodes.malformed, "malformed message");
    const detail = "the request is malformed, or too large for a WebSocket";
    this.#refuse(id, { ...problem("not_acceptable", detail), remedy: "Use HTTP." });
  }

  /** The refusal may have to wait for room, and keeps nothing of the request meanwhile. */
  #refuse(id: number, reason: Problem): void {
    void this.#serve(id, () => this.#refusal(reason), () => {});
  }

  /** A request may wait for room or for an authenticator before it counts as a call. */
  #open(id: number, head: Head, body: string | null | undefined, length: number): void {
    const owner = this.#owner;
    if (!owner.reserve(length)) {
      return this.#refuse(id, problem("overloaded", "too many requests are waiting for an answer"));
    }
    const answer: Answer = (signal) =>
      this.#drained
        ? this.#refusal(problem("closed", "the gateway is stopping"))
        : owner.open(head, body, signal);
    void this.#serve(id, answer, () => owner.release(length));
  }

  /** Answers one request, and calls `answered` once, when it no longer waits. Never rejects. */
  async #serve(id: number, answer: Answer, answered: () => void): Promise<void> {
    if (this.#channels.has(id)) this.close(closeCodes.malformed, "the stream's id is in use");
    // One client gets half of the calls, so only a flood of requests comes this far.
    const isFlood = this.#channels.size - this.#accepted >= 2 * this.#owner.limits().maxCalls;
    if (isFlood) this.close(closeCodes.tooLarge, "overloaded");
    if (this.#hasEnded) return answered();
    const channel = new Channel();
    const { signal } = channel.cancelled;
    this.#channels.set(id, channel);
    // A refusal has to wait for room too, or a client that never reads could pile them up.
    while (this.#congestion !== undefined && !signal.aborted) await channel.changed();
    const opening = signal.aborted ? undefined : await answer(signal);
    answered();
    if (opening?.stream !== undefined) {
      this.#isUnused = false;
      this.#send(`[${id},"open",null,"${opening.requestId}"]`);
      this.#accepted++;
      await this.#pump(id, channel, opening.stream);
      this.#accepted--;
    } else if (opening !== undefined) {
      this.#send(`[${id},"error",${opening.refusal},"${opening.requestId}"]`);
    }
    this.#channels.delete(id);
    if (this.#channels.size === 0) this.#drained?.resolve();
  }

  #refusal(reason: Problem): Opening {
    const refusal = JSON.stringify({ ...reason, mayHaveRun: false });
    return { requestId: this.#owner.host.id(), refusal };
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
