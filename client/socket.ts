/** One WebSocket to a gateway, with its streams. See plugins/communication/gateways/README.md. */
import { directOption } from "./loopback.ts";
import { decode } from "./wire.ts";

/** How long a handshake may take, in ms. */
const connectMs = 10_000;
/** The idle timeout of a socket. The gateway sends a ping every 15 s. */
const idleMs = 45_000;
/** A stream's window is refilled once this many characters of it have been read. */
const refillLength = 64 * 1024;

/** The path, headers and cookie mode of a stream's request. */
export interface Head {
  readonly path: string;
  readonly headers: Record<string, string>;
  readonly cookies: boolean;
}

/** A message or a server-sent event of a stream. */
export type StreamEvent = [name: string, value: unknown, requestId?: string];

interface Channel {
  /** The message that opens it. */
  readonly opening: unknown[];
  /** The unread events, each with its length. The gateway sends no more than the window. */
  readonly inbox: [StreamEvent, number][];
  wake?: (value?: unknown) => void;
}

/** A socket that closes with its last stream. */
export class Socket {
  /** False once new streams need another socket. */
  isUsable = true;
  /** True once the handshake has succeeded. */
  hasOpened = false;
  readonly #socket: WebSocket;
  readonly #channels = new Map<number, Channel>();
  #lastId = 0;
  #heardAtMs = 0;
  #timer: ReturnType<typeof setTimeout>;

  /** @param head of the first stream, by which the gateway admits the socket. */
  constructor(url: string, head: Head) {
    const bytes = String.fromCharCode(...new TextEncoder().encode(JSON.stringify(head)));
    const base64url = btoa(bytes).replace(/\+/g, "-").replace(/\//g, "_").replace(/=/g, "");
    const protocols = ["mycnet.v1", base64url];
    const direct = directOption(url);
    // Only Deno takes options in the place of the protocols.
    const options = direct ? { ...direct, protocols } as unknown as string[] : protocols;
    const socket = this.#socket = new WebSocket(url, options);
    this.#timer = setTimeout(() => this.#watch(), connectMs);
    socket.onopen = () => {
      this.hasOpened = true;
      this.#heardAtMs = performance.now();
      for (const { opening } of this.#channels.values()) this.#send(opening);
    };
    socket.onmessage = ({ data }) => this.#receive(data);
    socket.onerror = socket.onclose = () => this.#close();
  }

  /**
   * Opens a stream. It has the gateway's events, and `"unconnected"` if the handshake fails, or
   * `"lost"` if the socket closes later. Abort the signal to leave it.
   */
  async *stream(head: Head, body: unknown, signal: AbortSignal): AsyncGenerator<StreamEvent> {
    signal.throwIfAborted();
    const id = ++this.#lastId;
    const channel: Channel = { opening: [id, "open", head, body], inbox: [] };
    this.#channels.set(id, channel);
    this.#send(channel.opening);
    signal.addEventListener("abort", () => {
      if (this.#channels.has(id)) this.#send([id, "cancel"]);
      this.#remove(id);
      channel.wake?.();
    });
    let readLength = 0;
    while (true) {
      if (channel.inbox.length === 0 && !signal.aborted) {
        await new Promise((resolve) => channel.wake = resolve);
      }
      signal.throwIfAborted();
      const [event, length] = channel.inbox.shift()!;
      readLength += length;
      if (readLength >= refillLength) {
        this.#send([id, "credit", readLength]);
        readLength = 0;
      }
      yield event;
    }
  }

  /** Fails the handshake if it has no answer yet. */
  stopConnecting(): void {
    if (!this.hasOpened) this.#close();
  }

  #receive(text: string): void {
    this.#heardAtMs = performance.now();
    let message;
    try {
      message = decode(text) as [number, ...StreamEvent];
    } catch {
      return this.#close();
    }
    const [id, ...event] = message;
    const [name] = event;
    if (name === "ping") this.#send([0, "pong"]);
    if (name === "drain") this.isUsable = false;
    this.#push(id, event, text.length);
    if (name === "end" || name === "error") this.#remove(id);
  }

  #push(id: number, event: StreamEvent, length: number): void {
    const channel = this.#channels.get(id);
    channel?.inbox.push([event, length]);
    channel?.wake?.();
  }

  #send(message: unknown[]): void {
    if (this.#socket.readyState === 1) this.#socket.send(JSON.stringify(message));
  }

  #remove(id: number): void {
    if (this.#channels.delete(id) && this.#channels.size === 0) this.#close();
  }

  #watch(): void {
    const leftMs = this.#heardAtMs + idleMs - performance.now();
    if (this.hasOpened && leftMs > 0) this.#timer = setTimeout(() => this.#watch(), leftMs);
    else this.#close();
  }

  #close(): void {
    this.isUsable = false;
    clearTimeout(this.#timer);
    const name = this.hasOpened ? "lost" : "unconnected";
    for (const id of this.#channels.keys()) this.#push(id, [name, null], 0);
    this.#channels.clear();
    // Node reports an error from within `close`.
    this.#socket.onerror = null;
    this.#socket.close();
  }
}
