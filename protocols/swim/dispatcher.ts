/**
 * Decodes and validates incoming packets, and passes each message to the responsible component.
 *
 * A malformed packet is counted and dropped. In a compound message, the other parts are still
 * handled. Messages can be nested, so each packet has a limit on depth and on decompressed size.
 * The replies per packet are limited too, because the source address may be spoofed to a victim's.
 */
import type { ScratchBuffers } from "./member_records.ts";
import type { Context } from "./context.ts";
import type { PingResponder, Prober } from "./probing.ts";
import type { StateUpdater } from "./state_updates.ts";
import { checkCrc, crcOverhead, decompress, eachOfCompound, open } from "./wire/envelope.ts";
import { type AckFields, messageType } from "./wire/messages.ts";
import { WireError } from "./wire/msgpack.ts";

const maxDepth = 4;
const maxUnpackedBytes = 128 * 1024;
/** The maximum replies per packet. Correct members put only one request in a packet. */
const maxAnswers = 4;

/** Reads the packets of one machine. */
export class Dispatcher {
  readonly #c: Context;
  readonly #updater: StateUpdater;
  readonly #prober: Prober;
  readonly #responder: PingResponder;
  readonly #scratch: ScratchBuffers;
  readonly #throttle = new DecryptThrottle();
  #unpacked = 0;
  #answers = 0;

  constructor(context: Context, updater: StateUpdater, prober: Prober, responder: PingResponder) {
    this.#c = context;
    this.#updater = updater;
    this.#prober = prober;
    this.#responder = responder;
    this.#scratch = context.store.bench;
  }

  /** Handles a packet. Never throws. */
  receive(packet: Uint8Array, from: string): void {
    const { counters, config, keyring } = this.#c;
    counters.packetsReceived++;
    counters.bytesReceived += packet.length;
    let bytes = packet;
    if (keyring !== undefined) {
      const skipped = !config.acceptPlaintext && this.#throttle.skips(from);
      const plain = skipped ? undefined : open(keyring, packet);
      if (plain !== undefined) this.#throttle.read(from);
      else if (!config.acceptPlaintext) {
        counters.undecryptable++;
        if (!skipped) this.#throttle.came(from);
        return;
      }
      bytes = plain ?? packet;
    }
    this.#updater.heard();
    this.#unpacked = this.#answers = 0;
    this.#try(bytes, 0, bytes.length, from, 0);
  }

  /** Handles one message. A malformed message does not affect the others in its packet. */
  #try(bytes: Uint8Array, start: number, end: number, from: string, depth: number): void {
    try {
      // Only a packet as a whole has a checksum.
      const skip = depth === 0 && checkCrc(bytes) ? crcOverhead : 0;
      this.#message(bytes, start + skip, end, from, depth);
    } catch (error) {
      if (!(error instanceof WireError)) throw error;
      this.#c.counters.malformed++;
    }
  }

  #message(bytes: Uint8Array, start: number, end: number, from: string, depth: number): void {
    if (start >= end || depth > maxDepth) throw new WireError("no message, or nested too deeply");
    const bench = this.#scratch;
    const reader = bench.reader.reset(bytes, start + 1, end);
    switch (bytes[start]) {
      case messageType.compound:
        return eachOfCompound(bytes, start + 1, end, (start, end) => {
          this.#try(bytes, start, end, from, depth + 1);
        });
      case messageType.compressed: {
        const plain = decompress(reader, maxUnpackedBytes - this.#unpacked);
        this.#unpacked += plain.length;
        return this.#message(plain, 0, plain.length, from, depth + 1);
      }
      case messageType.ping:
        if (!this.#mayAnswer()) return;
        return this.#responder.ping(bench.ping.read(reader), bytes, from);
      case messageType.indirectPing:
        if (!this.#mayAnswer()) return;
        return this.#responder.indirectPing(bench.ping.read(reader), bytes, from);
      case messageType.ack:
        return this.#acked(bench.ack.read(reader), bytes, from);
      case messageType.nack:
        if (!this.#prober.nack(bench.ack.read(reader).sequence, from)) {
          this.#c.counters.unmatchedAcks++;
        }
        return;
      case messageType.suspect:
        this.#c.counters.gossipMessagesReceived++;
        return this.#updater.hearSuspect(bench.verdict.read(reader), bytes);
      case messageType.alive:
        this.#c.counters.gossipMessagesReceived++;
        return this.#updater.hearAlive(bench.alive.read(reader), bytes);
      case messageType.dead:
        this.#c.counters.gossipMessagesReceived++;
        return this.#updater.hearDead(bench.verdict.read(reader), bytes);
      case messageType.user:
        this.#c.counters.gossipMessagesReceived++;
        return this.#c.delegate.notifyMsg?.(bytes.subarray(start + 1, end), this.#c.nowMs);
    }
    throw new WireError(`message type ${bytes[start]} is not valid in a packet`);
  }

  #mayAnswer(): boolean {
    if (++this.#answers <= maxAnswers) return true;
    this.#c.counters.limited++;
    return false;
  }

  #acked(fields: AckFields, bytes: Uint8Array, from: string): void {
    const { start, end } = fields.payload;
    if (this.#prober.ack(fields.sequence, from, bytes.subarray(start, end))) return;
    this.#responder.ack(fields, bytes, from);
  }
}

/** The number of undecryptable packets after which an address is throttled. */
const failureLimit = 16;
/** The same limit for an address that has also sent a valid packet. */
const trustedFailureLimit = 1000;
/** One in this many packets from a throttled address is tried. */
const sampleInterval = 16;
/** The maximum number of tracked addresses; the oldest is evicted. */
const maxAddresses = 1024;

/**
 * Throttles decryption for addresses that send undecryptable packets. Holds no state until such a
 * packet arrives.
 *
 * Rejecting a packet takes longer than decrypting a valid one, and anyone can send as many as the
 * network carries. So only a sample of the packets is tried from an address that has sent nothing
 * valid. One valid packet earns its address a much higher limit, because the garbage may come from
 * an attacker who spoofs a member's address. Packets dropped until then look like packet loss,
 * which probing tolerates.
 */
export class DecryptThrottle {
  /** The count of undecryptable packets by address. A valid packet makes it negative. */
  readonly #failures = new Map<string, number>();

  /** Returns true if a packet from this address should be dropped without decrypting it. */
  skips(address: string): boolean {
    if (this.#failures.size === 0) return false;
    const count = this.#failures.get(address);
    if (count === undefined || count < failureLimit) return false;
    this.#failures.set(address, count + 1);
    return count % sampleInterval !== 0;
  }

  /** Records an undecryptable packet. */
  came(address: string): void {
    const count = this.#failures.get(address);
    if (count === undefined && this.#failures.size >= maxAddresses) {
      for (const first of this.#failures.keys()) {
        this.#failures.delete(first);
        break;
      }
    }
    if (count === undefined || count < failureLimit) this.#failures.set(address, (count ?? 0) + 1);
  }

  /** Records a valid packet. */
  read(address: string): void {
    if (this.#failures.size > 0 && this.#failures.has(address)) {
      this.#failures.set(address, failureLimit - trustedFailureLimit);
    }
  }
}
