/**
 * Backpressure for a TLS socket, applied at the underlying TCP socket.
 *
 * A paused TLS socket of Deno's node:tls keeps reading, and buffers without bound, so a peer could
 * exhaust memory. It ignores its own `pause` and the TCP socket's. The TCP socket's handle does
 * honour `readStop` and `readStart`, which implement `pause` on a plain socket. They are
 * undocumented, so the conformance suite tests a paused reader.
 */
import type { Socket } from "node:net";

interface ReadingHandle {
  readStart?(): number;
  readStop?(): number;
}

/** Pauses and resumes reading from one socket, which is reading initially. */
export class Flow {
  readonly #socket: Socket;
  #flows = true;

  constructor(socket: Socket) {
    this.#socket = socket;
  }

  start(): void {
    if (this.#flows) return;
    this.#flows = true;
    this.#handle?.readStart?.();
  }

  /** Stops reading. Data that was already read is still delivered. */
  stop(): void {
    if (!this.#flows) return;
    this.#flows = false;
    this.#handle?.readStop?.();
  }

  /** Null once the socket is closed. */
  get #handle(): ReadingHandle | null | undefined {
    return (this.#socket as unknown as { readonly _handle?: ReadingHandle | null })._handle;
  }
}
