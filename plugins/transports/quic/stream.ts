/** A bidirectional QUIC stream, and the framing of the handshake messages at its start. */

/** The largest handshake message, in bytes. It holds one certificate chain. */
export const maxMessageBytes = 32 * 1024;

/** The peer sent something that the handshake does not allow. */
export class MalformedHandshake extends Error {
  constructor(problem: string) {
    super(`malformed handshake: ${problem}`);
  }
}

/** Concatenates fields, each preceded by its length as 16 bits, big-endian. */
export function encodeFields(fields: readonly Uint8Array[]): Uint8Array {
  const bytes = new Uint8Array(fields.reduce((sum, { length }) => sum + 2 + length, 0));
  let at = 0;
  for (const field of fields) {
    bytes.set([field.length >> 8, field.length & 255], at);
    bytes.set(field, at + 2);
    at += 2 + field.length;
  }
  return bytes;
}

const maxFields = 16;

function decodeFields(bytes: Uint8Array): Uint8Array[] {
  const fields: Uint8Array[] = [];
  for (let at = 0; at < bytes.length;) {
    const end = at + 2 + bytes[at]! * 256 + (bytes[at + 1] ?? Infinity);
    if (end > bytes.length) throw new MalformedHandshake("a field is truncated");
    if (fields.length === maxFields) throw new MalformedHandshake("too many fields");
    fields.push(bytes.subarray(at + 2, end));
    at = end;
  }
  return fields;
}

/** Holds the reader and the writer of one stream. */
export class QuicStream {
  /** QUIC's stream id, which a connection never reuses. */
  readonly id: bigint;
  readonly reader: ReadableStreamBYOBReader;
  readonly writer: WritableStreamDefaultWriter<Uint8Array>;

  constructor({ readable, writable }: Deno.QuicBidirectionalStream) {
    this.id = writable.id;
    this.reader = readable.getReader({ mode: "byob" });
    this.writer = writable.getWriter();
  }

  /** Sends a handshake message. */
  send(...fields: readonly Uint8Array[]): Promise<void> {
    return this.writer.write(encodeFields([encodeFields(fields)]));
  }

  /** Reads a handshake message, and no byte beyond it. */
  async receive(): Promise<Uint8Array[]> {
    const [high, low] = await readExactly(this.reader, 2);
    const length = high! * 256 + low!;
    if (length > maxMessageBytes) {
      throw new MalformedHandshake(`a message of ${length} bytes exceeds ${maxMessageBytes}`);
    }
    return decodeFields(await readExactly(this.reader, length));
  }

  /** Ends both directions. The peer still receives what QUIC has buffered, and then a clean end. */
  release(): void {
    this.writer.abort().catch(() => {});
    this.reader.cancel().catch(() => {});
  }
}

/** Reads `length` bytes of a handshake. */
export async function readExactly(
  reader: ReadableStreamBYOBReader,
  length: number,
): Promise<Uint8Array> {
  let buffer = new ArrayBuffer(length);
  for (let at = 0; at < length;) {
    const { done, value } = await reader.read(new Uint8Array(buffer, at));
    if (done) throw new Error("the peer ended the stream during the handshake");
    at += value.length;
    buffer = value.buffer;
  }
  return new Uint8Array(buffer);
}
