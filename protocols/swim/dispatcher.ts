/**
 * Decodes and validates incoming packets, and passes each message to the responsible component.
 *
 * A malformed packet is counted and dropped. In a compound message, the other parts are still
 * handled. Messages can be nested, so each packet has a limit on depth and on decompressed size.
 * The replies per packet are limited too, because the source address may be spoofed to a victim's.
 */
import type { Workbench } from "./cards.ts";
import type { Context } from "./context.ts";
import type { Favours, Prober } from "./probing.ts";
import type { Judge } from "./rumours.ts";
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
  readonly #judge: Judge;
  readonly #prober: Prober;
  readonly #favours: Favours;
  readonly #bench: Workbench;
  readonly #garbage = new Garbage();
  #unpacked = 0;
  #answers = 0;

  constructor(context: Context, judge: Judge, prober: Prober, favours: Favours) {
    this.#c = context;
    this.#judge = judge;
    this.#prober = prober;
    this.#favours = favours;
    this.#bench = context.store.bench;
  }

  /** Handles a packet. Never throws. */
  receive(packet: Uint8Array, from: string): void {
    const { counters, config, keyring } = this.#c;
    counters.packetsReceived++;
    counters.bytesReceived += packet.length;
    let bytes = packet;
    if (keyring !== undefined) {
      const skipped = !config.acceptPlaintext && this.#garbage.skips(from);
      const plain = skipped ? undefined : open(keyring, packet);
      if (plain !== undefined) this.#garbage.read(from);
      else if (!config.acceptPlaintext) {
        counters.undecryptable++;
        if (!skipped) this.#garbage.came(from);
        return;
      }
      bytes = plain ?? packet;
    }
    this.#judge.heard();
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
    const bench = this.#bench;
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
        return this.#favours.ping(bench.ping.read(reader), bytes, from);
      case messageType.indirectPing:
        if (!this.#mayAnswer()) return;
        return this.#favours.indirectPing(bench.ping.read(reader), bytes, from);
      case messageType.ack:
        return this.#acked(bench.ack.read(reader), bytes, from);
      case messageType.nack:
        if (!this.#prober.nack(bench.ack.read(reader).sequence, from)) {
          this.#c.counters.unmatchedAcks++;
        }
        return;
      case messageType.suspect:
        this.#c.counters.gossipMessagesReceived++;
        return this.#judge.hearSuspect(bench.verdict.read(reader), bytes);
      case messageType.alive:
        this.#c.counters.gossipMessagesReceived++;
        return this.#judge.hearAlive(bench.alive.read(reader), bytes);
      case messageType.dead:
        this.#c.counters.gossipMessagesReceived++;
        return this.#judge.hearDead(bench.verdict.read(reader), bytes);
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
    this.#favours.ack(fields, bytes, from);
  }
}

/** The number of undecryptable packets after which an address is throttled. */
const patience = 16;
/** The same limit for an address that has also sent a valid packet. */
const earned = 1000;
/** One in this many packets from a throttled address is tried. */
const oneIn = 16;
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
export class Garbage {
  /** The count of undecryptable packets by address. A valid packet makes it negative. */
  readonly #from = new Map<string, number>();

  /** Returns true if a packet from this address should be dropped without decrypting it. */
  skips(address: string): boolean {
    if (this.#from.size === 0) return false;
    const count = this.#from.get(address);
    if (count === undefined || count < patience) return false;
    this.#from.set(address, count + 1);
    return count % oneIn !== 0;
  }

  /** Records an undecryptable packet. */
  came(address: string): void {
    const count = this.#from.get(address);
    if (count === undefined && this.#from.size >= maxAddresses) {
      for (const first of this.#from.keys()) {
        this.#from.delete(first);
        break;
      }
    }
    if (count === undefined || count < patience) this.#from.set(address, (count ?? 0) + 1);
  }

  /** Records a valid packet. */
  read(address: string): void {
    if (this.#from.size > 0 && this.#from.has(address)) this.#from.set(address, patience - earned);
  }
}
