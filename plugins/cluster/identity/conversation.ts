/**
 * A lock-step frame exchange over a connection, for the join protocol.
 *
 * The sides take turns, so at most one unread frame is ever pending. A peer that sends more
 * violates the protocol and is disconnected.
 */
import { FrameReader, messageTypes } from "@mycnet/protocols/frame";
import { type Connection, MycnetError } from "../../../core/mod.ts";

/** Sends and receives frames in turns over one connection. Disposing it destroys the connection. */
export class Conversation implements Disposable {
  readonly #connection: Connection;
  readonly #reader: FrameReader;
  readonly #over = Promise.withResolvers<never>();
  #next = Promise.withResolvers<Uint8Array>();
  #waits = true;
  #bytes = 0;

  /** Starts reading from the connection. */
  constructor(connection: Connection, maxFrameBytes: number) {
    this.#connection = connection;
    this.#over.promise.catch(() => {}); // Pending reads and writes get the rejection.
    this.#next.promise.catch(() => {});
    this.#reader = new FrameReader({
      frame: (_version, type, bytes, start, end) => {
        if (type !== messageTypes["link.join"] || !this.#waits) {
          this.end(new MycnetError("refused", "the other side violated the join protocol"));
          return false;
        }
        this.#waits = false;
        this.#next.resolve(bytes.slice(start, end));
        return true;
      },
    }, maxFrameBytes);
    connection.open({
      data: (bytes) => {
        this.#bytes += bytes.length;
        try {
          this.#reader.push(bytes);
        } catch (cause) {
          this.end(
            new MycnetError("refused", "the other side does not speak the mycnet join protocol", {
              cause,
            }),
          );
        }
      },
      closed: (cause) =>
        this.#over.reject(
          new MycnetError("link_lost", "the other side closed the connection", { cause }),
        ),
    });
  }

  /** The number of bytes received so far. */
  get bytesReceived(): number {
    return this.#bytes;
  }

  /**
   * Receives the next frame's payload. Rejects with `link_lost` or `refused` once the connection
   * has ended.
   */
  async receive(): Promise<Uint8Array> {
    const payload = await Promise.race([this.#next.promise, this.#over.promise]);
    this.#next = Promise.withResolvers();
    this.#waits = true;
    return payload;
  }

  /** Sends a frame, and resolves when it is written. Rejects like {@linkcode receive}. */
  async send(frame: Uint8Array): Promise<void> {
    const written = new Promise<void>((resolve) => this.#connection.write(frame, resolve));
    await Promise.race([written, this.#over.promise]);
  }

  /** Destroys the connection. Pending reads and writes reject with `reason`. */
  end(reason: unknown): void {
    this.#over.reject(reason);
    this.#connection.destroy();
  }

  /** Closes the connection after all frames have been sent. */
  close(): void {
    this.#connection.close();
  }

  [Symbol.dispose](): void {
    this.#connection.destroy();
  }
}
