/**
 * Passes lookups by key to their thread, and their blobs back, in shared memory. A message in
 * each direction would cost more CPU time than ten lookups.
 *
 * The thread waits on the mailbox instead of its event loop, so a message must be announced here.
 */

/** The values of the first word. The thread sets it back to `idle`. */
const states = { idle: 0, lookUp: 1, message: 2 } as const;
/** The most keys in one round. */
const maxKeys = 64;
const blobBytes = 512 * 1024;
/** The length of a result that is missing or is not a blob. */
const noBlob = -1;

/**
 * The thread's side, as part of its program. `serveLookups` returns once a message is announced.
 * A round ends before a blob that does not fit. After a failure, it has no results.
 */
export const mailboxProgram: string = `
function serveLookups(mailbox, database, statement) {
  const { words } = mailbox;
  for (;;) {
    Atomics.wait(words, 0, ${states.idle});
    const state = Atomics.load(words, 0);
    if (state === ${states.idle}) continue;
    if (state === ${states.message}) return Atomics.store(words, 0, ${states.idle});
    try {
      if (!database.isTransaction) database.exec("BEGIN");
      try {
        words[1] = copyBlobs(mailbox, statement);
      } finally {
        database.exec("COMMIT");
      }
    } catch {
      words[1] = 0;
    }
    Atomics.store(words, 0, ${states.idle});
    Atomics.notify(words, 0);
  }
}
function copyBlobs({ words, keys, lengths, blobs }, statement) {
  let start = 0;
  for (let at = 0; at < words[1]; at++) {
    const data = statement.get(keys[at])?.data;
    lengths[at] = data instanceof Uint8Array ? data.length : ${noBlob};
    if (lengths[at] === ${noBlob}) continue;
    if (start + data.length > blobs.length) return at;
    blobs.set(data, start);
    start += data.length;
  }
  return words[1];
}
`;

/** The event loop's side. It does one thing at a time. */
export class LookupMailbox {
  /** The memory to send to the thread. The second word is the number of keys, and then of results. */
  readonly shared = {
    words: new Int32Array(new SharedArrayBuffer(2 * Int32Array.BYTES_PER_ELEMENT)),
    keys: new Float64Array(new SharedArrayBuffer(maxKeys * Float64Array.BYTES_PER_ELEMENT)),
    lengths: new Int32Array(new SharedArrayBuffer(maxKeys * Int32Array.BYTES_PER_ELEMENT)),
    blobs: new Uint8Array(new SharedArrayBuffer(blobBytes)),
  };

  /** Has the thread take a message that has just been posted. */
  announceMessage(): void {
    this.#signal(states.message);
  }

  /** Returns the blobs of the first keys, which may be none. They are valid until the next call. */
  async lookUp(wanted: readonly number[]): Promise<(Uint8Array | undefined)[]> {
    const { words, keys, lengths, blobs } = this.shared;
    words[1] = Math.min(wanted.length, maxKeys);
    for (let at = 0; at < words[1]; at++) keys[at] = wanted[at];
    this.#signal(states.lookUp);
    // The notification of an earlier round may come late.
    while (Atomics.load(words, 0) === states.lookUp) {
      await Atomics.waitAsync(words, 0, states.lookUp).value;
    }
    const found: (Uint8Array | undefined)[] = [];
    let start = 0;
    for (let at = 0; at < words[1]; at++) {
      const length = lengths[at];
      found.push(length === noBlob ? undefined : blobs.subarray(start, start + length));
      start += Math.max(0, length);
    }
    return found;
  }

  /** Ends a round without results, after the thread has died. */
  abandon(): void {
    this.shared.words[1] = 0;
    this.#signal(states.idle);
  }

  #signal(state: number): void {
    Atomics.store(this.shared.words, 0, state);
    Atomics.notify(this.shared.words, 0);
  }
}
