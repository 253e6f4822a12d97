/** Adapts a pair of web streams to a connection that TLS can run inside. */
import { type Connection, type ConnectionHandlers, textOf } from "../../../core/mod.ts";
import { plain } from "./reads.ts";

/** A reliable, ordered byte stream in both directions, such as a `Deno.Conn`. */
export interface Carrier {
  /** The bytes from the peer. While it is not read, the peer's writes must come to wait. */
  readonly readable: ReadableStream<Uint8Array>;
  /** The bytes to the peer, in chunks of at most 64 KiB. It is never closed: TLS signals the end. */
  readonly writable: WritableStream<Uint8Array>;
  /** Closes both directions at once. Errors are ignored. */
  close(): void;
}

const maxChunkBytes = 65_536;

type Names = Pick<Connection, "transport" | "localAddress" | "remoteAddress">;

/** An unprotected connection, which only `handshakeOver` uses. */
export class CarrierConnection implements Connection {
  readonly transport: string;
  readonly localAddress: string;
  readonly remoteAddress: string;
  readonly authentication = { kind: "fiat" } as const;
  readonly encryption = "none";
  bytesRead = 0;
  readonly #carrier: Carrier;
  readonly #writer: WritableStreamDefaultWriter<Uint8Array>;
  readonly #ended = Promise.withResolvers<Error | undefined>();
  #resumed: PromiseWithResolvers<void> | undefined;
  #isClosed = false;

  constructor(carrier: Carrier, names: Names) {
    this.transport = names.transport;
    this.localAddress = names.localAddress;
    this.remoteAddress = names.remoteAddress;
    this.#carrier = carrier;
    this.#writer = carrier.writable.getWriter();
  }

  open(handlers: ConnectionHandlers): void {
    this.#ended.promise.then(handlers.closed);
    this.#read(handlers).then(() => this.destroy(), this.#fail);
  }

  write(bytes: Uint8Array, written: () => void): void {
    // Also after a failure, which `closed` reports: TLS does not close while a write is pending.
    this.#write(plain(bytes)).catch(this.#fail).then(written);
  }

  pause(): void {
    this.#resumed ??= Promise.withResolvers();
  }

  resume(): void {
    this.#resumed?.resolve();
    this.#resumed = undefined;
  }

  /** Many carriers cannot be half closed. TLS destroys this one when the peer has closed too. */
  close(): void {}

  destroy(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#ended.resolve(undefined);
    this.resume();
    Promise.try(() => this.#carrier.close()).catch(() => {});
  }

  readonly #fail = (cause: unknown): void => {
    this.#ended.resolve(new Error(textOf(cause), { cause }));
    this.destroy();
  };

  async #read({ data }: ConnectionHandlers): Promise<void> {
    for await (const bytes of this.#carrier.readable.values({ preventCancel: true })) {
      if (this.#isClosed) return;
      this.bytesRead += bytes.length;
      data(plain(bytes));
      await this.#resumed?.promise;
    }
  }

  async #write(bytes: Uint8Array): Promise<void> {
    for (let at = 0; at < bytes.length && !this.#isClosed; at += maxChunkBytes) {
      await this.#writer.write(bytes.slice(at, at + maxChunkBytes));
    }
  }
}
