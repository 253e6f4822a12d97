/**
 * Reuses the read buffers of TLS sockets and their underlying TCP sockets.
 *
 * By default node:tls allocates for both at each read. At a few hundred MB/s that causes a full
 * garbage collection every few hundredths of a second, which takes two thirds of a receiving node's
 * time. Node's `onread` option avoids this, but not for a TLS socket over an existing socket, as on
 * a server. So this file does the same with undocumented members:
 *
 * - each socket's `_handle`;
 * - `onread`, `useUserBuffer` and `getBytesRead` of the TCP handle;
 * - `receive` and `useUserBuffer` of the TLS handle;
 * - the TLS socket's symbols `kBuffer` and `kBufferCb`.
 *
 * If any is missing, that socket falls back to `data` events; reads_test.ts removes them one by
 * one. Mistakes are detected: corrupted ciphertext ends the connection, and the transport
 * conformance suite checks the rest.
 */
import type { Socket } from "node:net";
import type { TLSSocket } from "node:tls";

/** The size of one socket read. */
const bufferBytes = 64 * 1024;

/**
 * The read buffer of all TCP sockets. It can be shared because each read is copied out before the
 * next.
 */
let encrypted: Uint8Array<ArrayBuffer> | undefined;
/**
 * The plaintext buffer of all TLS sockets. It can be shared because its data is delivered at once.
 */
let decrypted: Uint8Array<ArrayBuffer> | undefined;

/** The undocumented methods of stream handles. */
interface StreamHandle {
  onread?(bytes: unknown): void;
  useUserBuffer?(buffer: Uint8Array): void;
  /** Total bytes read. */
  getBytesRead?(): number;
  /** On a TLS handle: passes it received ciphertext. */
  receive?(bytes: Uint8Array): void;
}

/**
 * Delivers incoming data as views that are valid only during the callback. Data that is already
 * buffered is delivered within this call. The TCP socket must be paused, and may be resumed
 * afterwards.
 * @param raw The underlying TCP socket.
 */
export function receive(
  socket: TLSSocket,
  raw: Socket,
  data: (bytes: Uint8Array) => void,
): void {
  const held: Uint8Array | null = socket.read();
  if (held !== null) data(plain(held));
  reuseRawBuffer(handleOf(socket), handleOf(raw));
  if (!reuse(socket, data)) socket.on("data", (bytes: Uint8Array) => data(plain(bytes)));
  // The socket must be flowing, or its end would not be seen.
  socket.resume();
}

/** Makes the TCP socket read into the shared buffer, which the TLS socket copies from. */
function reuseRawBuffer(tls: StreamHandle | undefined, raw: StreamHandle | undefined): void {
  const read = raw?.onread;
  const known = [tls?.receive, read, raw?.useUserBuffer, raw?.getBytesRead];
  if (!known.every((it) => typeof it === "function")) return;
  const { buffer } = encrypted ??= new Uint8Array(bufferBytes);
  let before = raw!.getBytesRead!();
  raw!.onread = (bytes) => {
    const after = raw!.getBytesRead!();
    const count = after - before;
    before = after;
    // Ends, errors and reads with their own buffer go to the original handler.
    if (bytes !== undefined || count <= 0 || count > bufferBytes) read!.call(raw, bytes);
    else tls!.receive!(new Uint8Array(buffer, 0, count));
  };
  raw!.useUserBuffer!(encrypted);
}

/**
 * Makes the TLS socket decrypt into the shared buffer. Returns false if the runtime does not allow
 * it.
 */
function reuse(socket: TLSSocket, data: (bytes: Uint8Array) => void): boolean {
  const handle = handleOf(socket);
  const place = symbolNamed(socket, "kBuffer");
  const callback = symbolNamed(socket, "kBufferCb");
  if (typeof handle?.useUserBuffer !== "function" || !place || !callback) return false;
  const buffer = decrypted ??= new Uint8Array(bufferBytes);
  // The properties that the `onread` option sets, and that the socket uses after each read.
  Reflect.set(socket, place, buffer);
  Reflect.set(socket, callback, (count: number): true => {
    data(new Uint8Array(buffer.buffer, 0, count));
    return true; // Keep reading: pausing is done at the TCP socket.
  });
  handle.useUserBuffer(buffer);
  return true;
}

/** A socket's handle, which the types of node:net omit. Undefined once the socket is closed. */
function handleOf(socket: Socket): StreamHandle | undefined {
  const handle: StreamHandle | null | undefined = Reflect.get(socket, "_handle");
  return handle ?? undefined;
}

function symbolNamed(socket: TLSSocket, name: string): symbol | undefined {
  return Object.getOwnPropertySymbols(socket).find(({ description }) => description === name);
}

/**
 * Converts a Buffer to a plain Uint8Array. `slice` of a Buffer shares memory, but receivers expect
 * a copy.
 */
export function plain({ buffer, byteOffset, length }: Uint8Array): Uint8Array {
  return new Uint8Array(buffer, byteOffset, length);
}
