/** The byte counts and the replay buffer of one end of a resumable stream. */

/** The size of the smallest replay buffer, which is all that `keepLatest` uses. */
const initialCapacity = 16 * 1024;
const empty: Uint8Array = new Uint8Array(0);

/** The dialler's request to continue a stream on a new connection. */
export interface ResumeRequest {
  /** Increases with each request, so that a delayed one is rejected. */
  readonly epoch: number;
  /** The number of bytes that the dialler has received. */
  readonly received: number;
  /** The position of the first byte that the dialler can send again. */
  readonly oldest: number;
}

/** The acceptor's reply to a {@linkcode ResumeRequest}. */
export interface ResumeReply {
  /** The number of bytes that the acceptor has received. */
  readonly received: number;
  /** The position at which the acceptor's bytes continue. */
  readonly from: number;
}

/**
 * One end of a resumable stream. Positions count bytes from the start of the link.
 *
 * The dialler keeps using the old connection until it has the reply, so a rejected request changes
 * nothing. Bytes that arrive on both connections are skipped the second time.
 */
export class ResumableStream {
  #ring: Uint8Array = empty;
  #oldest = 0;
  #sent = 0;
  /** The position of the next byte for the current connection. */
  #cursor = 0;
  #acknowledged = 0;
  #received = 0;
  #duplicates = 0;
  #epoch = 0;

  /** The number of bytes received and delivered. */
  get received(): number {
    return this.#received;
  }

  /** The number of bytes that the link has written. */
  get sent(): number {
    return this.#sent;
  }

  /** The number of bytes in the replay buffer. */
  get buffered(): number {
    return this.#sent - this.#oldest;
  }

  /** True if the current connection has been given every byte. */
  get caughtUp(): boolean {
    return this.#cursor === this.#sent;
  }

  /** Counts bytes that are written without a copy, and empties the buffer. Requires `caughtUp`. */
  bypass(length: number): void {
    this.#oldest = this.#cursor = this.#sent += length;
    if (this.#ring.length > initialCapacity) this.#ring = empty;
  }

  /**
   * Counts bytes that the caller writes, and keeps at most the latest 16 KiB. That lets a stream
   * resume if its connection fails before acknowledgements have started. Requires `caughtUp`.
   */
  keepLatest(bytes: Uint8Array): void {
    if (bytes.length > initialCapacity) return this.bypass(bytes.length);
    // Frees a large buffer that is no longer needed.
    if (this.#ring.length > initialCapacity) this.bypass(0);
    this.#oldest = Math.max(this.#oldest, this.#sent + bytes.length - initialCapacity);
    this.append(bytes, true);
  }

  /**
   * Copies bytes into the replay buffer.
   * @param written true if the caller also writes them to the connection. Requires `caughtUp`.
   */
  append(bytes: Uint8Array, written: boolean): void {
    if (bytes.length === 0) return;
    const needed = this.buffered + bytes.length;
    if (needed > this.#ring.length) {
      const held = this.#read(this.#oldest, this.buffered);
      const capacity = needed <= initialCapacity ? initialCapacity : Math.ceil(1.5 * needed);
      this.#ring = new Uint8Array(capacity);
      this.#store(this.#oldest, held);
    }
    this.#store(this.#sent, bytes);
    this.#sent += bytes.length;
    if (written) this.#cursor = this.#sent;
  }

  /** Returns a copy of the next bytes that the current connection has not been given. */
  replay(maxBytes: number): Uint8Array {
    const bytes = this.#read(this.#cursor, Math.min(maxBytes, this.#sent - this.#cursor));
    this.#cursor += bytes.length;
    this.#trim();
    return bytes;
  }

  /** Records the peer's count of received bytes. Returns false if that many were never sent. */
  acknowledge(count: number): boolean {
    if (count > this.#sent) return false;
    this.#acknowledged = Math.max(this.#acknowledged, count);
    this.#trim();
    return true;
  }

  /** Counts bytes from the current connection, and returns the part that is new. */
  receive(bytes: Uint8Array): Uint8Array {
    if (this.#duplicates > 0) {
      const skipped = Math.min(this.#duplicates, bytes.length);
      this.#duplicates -= skipped;
      bytes = bytes.subarray(skipped);
    }
    this.#received += bytes.length;
    return bytes;
  }

  /** Dialler: starts a move. Do not call `bypass` or `keepLatest` until it has ended. */
  request(): ResumeRequest {
    return { epoch: ++this.#epoch, received: this.#received, oldest: this.#oldest };
  }

  /** Acceptor: switches to the new connection, or returns the reason why it cannot. */
  accept({ epoch, received, oldest }: ResumeRequest): ResumeReply | string {
    if (epoch <= this.#epoch) return "a newer request has been accepted";
    if (received > this.#sent) return "the request acknowledges bytes that were never sent";
    const from = Math.max(received, this.#acknowledged);
    if (from < this.#oldest || this.#received < oldest) return "the missing bytes are not buffered";
    this.#epoch = epoch;
    this.#cursor = this.#acknowledged = from;
    this.#trim();
    return { received: this.#received, from };
  }

  /** Dialler: switches to the new connection. Returns false if the reply is impossible. */
  complete({ received, from }: ResumeReply): boolean {
    if (received < this.#oldest || received > this.#sent || from > this.#received) return false;
    this.#duplicates = this.#received - from;
    this.#cursor = received;
    return this.acknowledge(received);
  }

  #trim(): void {
    this.#oldest = Math.max(this.#oldest, Math.min(this.#acknowledged, this.#cursor));
  }

  #store(position: number, bytes: Uint8Array): void {
    const ring = this.#ring;
    const at = position % ring.length;
    const room = ring.length - at;
    if (bytes.length <= room) return ring.set(bytes, at);
    ring.set(bytes.subarray(0, room), at);
    ring.set(bytes.subarray(room));
  }

  #read(position: number, length: number): Uint8Array {
    if (length === 0) return empty;
    const at = position % this.#ring.length;
    const head = this.#ring.subarray(at, at + length);
    const bytes = new Uint8Array(length);
    bytes.set(head);
    bytes.set(this.#ring.subarray(0, length - head.length), head.length);
    return bytes;
  }
}
