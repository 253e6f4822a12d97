/**
 * A connection tunnelled through one exchange of a link.
 *
 * Bytes travel as items of at most 64 KiB. Credit is returned when an item is delivered, so a
 * paused tunnel buffers at most its window plus one item before the writer blocks. The closing side
 * ends its items, and the other side resets the exchange after delivering the last one. Any other
 * reset, or the loss of the link, fails the tunnel.
 */
import type { ResetCode } from "@mycnet/protocols/frame";
import {
  type Connection,
  type ConnectionHandlers,
  type Exchange,
  type Host,
  type IncomingHandlers,
  MycnetError,
  textOf,
  type Timer,
} from "../../../core/mod.ts";

const itemBytes = 64 * 1024;
const closeTimeoutMs = 2000;

type TunnelExchange = Pick<Exchange, "item" | "end" | "grant" | "reset">;

export interface TunnelOptions
  extends Pick<Connection, "transport" | "localAddress" | "remoteAddress" | "via"> {
  readonly host: Pick<Host, "after">;
  /** Returns the exchange, with its events routed to these handlers. */
  readonly exchange: (handlers: IncomingHandlers) => TunnelExchange;
}

/** A {@linkcode Connection} over an exchange. */
export class Tunnel implements Connection {
  readonly transport: string;
  readonly localAddress: string;
  readonly remoteAddress: string;
  readonly via: string | undefined;
  readonly authentication = { kind: "fiat" } as const;
  readonly encryption = "none";
  readonly #host: Pick<Host, "after">;
  readonly #exchange: TunnelExchange;
  readonly #over = Promise.withResolvers<Error | undefined>();
  /**
   * Undelivered bytes. They are packed into blocks, so that a million one-byte items cost a
   * megabyte.
   */
  #held: { readonly bytes: Uint8Array; length: number }[] = [];
  #handlers: ConnectionHandlers | undefined;
  /** Called when there is credit again. */
  #waiting: (() => void) | undefined;
  #closing: Timer | undefined;
  #isWriting = false;
  #isPaused = false;
  #hasEnded = false;
  #isOver = false;

  /** The handlers of the exchange's events. */
  readonly events: IncomingHandlers = {
    item: (body) => this.#arrived(body),
    end: () => {
      this.#hasEnded = true;
      this.#flush();
    },
    writable: () => {
      const waiting = this.#waiting;
      this.#waiting = undefined;
      waiting?.();
    },
    closed: ({ message }) => this.#closing ? this.destroy() : this.fail("cancelled", message),
  };

  /** @throws the errors of `options.exchange`. */
  constructor(options: TunnelOptions) {
    this.transport = options.transport;
    this.localAddress = options.localAddress;
    this.remoteAddress = options.remoteAddress;
    this.via = options.via;
    this.#host = options.host;
    this.#exchange = options.exchange(this.events);
  }

  /** Resolves when the tunnel closes, with the error if it failed. */
  get over(): Promise<Error | undefined> {
    return this.#over.promise;
  }

  /** Bytes that have arrived and wait for the reader. */
  get heldBytes(): number {
    return this.#held.reduce((sum, { length }) => sum + length, 0);
  }

  open(handlers: ConnectionHandlers): void {
    this.#handlers = handlers;
    void this.over.then((error) => handlers.closed(error));
    queueMicrotask(() => this.#flush());
  }

  /** Opens this tunnel and forwards its data to another, with backpressure. */
  forwardTo(other: Tunnel, counted: (bytes: number) => void): void {
    this.open({
      data: (bytes) => {
        counted(bytes.length);
        if (other.#send(bytes)) return;
        this.pause();
        other.#waiting = () => this.resume();
      },
      closed: (error) => error ? other.fail("cancelled", error.message) : other.close(),
    });
  }

  write(bytes: Uint8Array, written: () => void): void {
    if (this.#isWriting) throw new Error("one write at a time");
    this.#isWriting = true;
    let at = 0;
    const goOn = (): void => {
      while (at < bytes.length) {
        if (!this.#send(bytes.subarray(at, at += itemBytes))) return void (this.#waiting = goOn);
      }
      queueMicrotask(() => {
        this.#isWriting = false;
        if (this.#closing !== undefined) this.#exchange.end();
        else if (!this.#isOver) written();
      });
    };
    goOn();
  }

  pause(): void {
    this.#isPaused = true;
  }

  resume(): void {
    this.#isPaused = false;
    queueMicrotask(() => this.#flush());
  }

  close(): void {
    if (this.#isOver || this.#closing !== undefined) return;
    this.#closing = this.#host.after(closeTimeoutMs, () => this.destroy());
    if (!this.#isWriting) this.#exchange.end();
    this.resume();
  }

  destroy(): void {
    this.#end("cancelled", undefined);
  }

  /** Fails the tunnel, and reports the reason to both sides. */
  fail(code: ResetCode, message: string): void {
    this.#end(code, new MycnetError("link_lost", message));
  }

  #end(code: ResetCode, error: Error | undefined): void {
    this.#isOver = true;
    this.#held = [];
    this.#closing?.[Symbol.dispose]();
    this.#exchange.reset(code, error?.message ?? "the other end closed the connection");
    this.#over.resolve(error);
  }

  /** Sends an item. Returns false if the caller must wait before sending more. */
  #send(item: Uint8Array): boolean {
    try {
      return this.#exchange.item(item);
    } catch (error) {
      this.fail("overloaded", textOf(error));
      return false;
    }
  }

  get #flows(): boolean {
    return this.#handlers !== undefined && !this.#isPaused;
  }

  #arrived(item: Uint8Array): void {
    if (item.length === 0 || item.length > itemBytes) {
      return this.fail("protocol", `relayed items must be 1 to ${itemBytes} bytes`);
    }
    if (this.#flows && this.#held.length === 0) return this.#deliver(item);
    let block = this.#held.at(-1);
    if (block === undefined || block.length + item.length > itemBytes) {
      this.#held.push(block = { bytes: new Uint8Array(itemBytes), length: 0 });
    }
    block.bytes.set(item, block.length);
    block.length += item.length;
  }

  #flush(): void {
    while (this.#flows && this.#held.length > 0) {
      const { bytes, length } = this.#held.shift()!;
      this.#deliver(bytes.subarray(0, length));
    }
    if (this.#hasEnded && this.#held.length === 0) this.destroy();
  }

  #deliver(bytes: Uint8Array): void {
    if (this.#closing === undefined) this.#handlers!.data(bytes);
    this.#exchange.grant(bytes.length);
  }
}
