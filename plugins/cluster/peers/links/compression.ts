/**
 * Compression on one link, with zstd, LZ4 or Snappy.
 *
 * The zstd level comes from the profile (low 1, medium 3, high 9), and a renegotiation may change
 * it. If the peer cannot renegotiate, a profile that adapts by bandwidth or latency chooses the
 * level locally. A growing send queue means that the network is the bottleneck, and raises the
 * level. An empty queue means that the CPU is, and lowers it. To prevent oscillation, a step needs
 * a run of equal observations and one second since the last step. (`zstd --adapt` uses the same
 * signals.)
 *
 * A body that shrinks by less than an eighth is sent uncompressed. After a few such bodies in a
 * row, their message type is skipped for a number of bodies, and then tried again on a sample. That
 * number doubles up to a limit, and is reset by the first success.
 *
 * Compression is synchronous. A 64 KiB body costs 0.1 ms at level 1 and 0.6 ms at level 9, and a
 * 256 KiB body 0.4 and 0.5 ms. (Above 64 KiB, level 3 replaces level 9: it saves as much in a
 * quarter of the time.) A Worker would gain nothing. A round trip of 64 KiB to one takes a copy,
 * about 20 µs of this thread to post, and about 0.2 ms in total, during which the rest of the lane
 * would have to wait.
 */
import { Buffer } from "node:buffer";
import { constants, zstdCompressSync, zstdDecompressSync } from "node:zlib";
import { messageTypes } from "@mycnet/protocols/frame";
import type { LinkCompression } from "@mycnet/protocols/link";
import type { CompressionLevel, NegotiatedProfile } from "@mycnet/protocols/negotiation";
import { blockCodec, blockCodecNames } from "../../../shared/encoding/block_codecs.ts";

/** zstd's levels in use, the cheapest first. */
const steps = [1, 3, 9] as const;
const stepOf: Readonly<Record<Exclude<CompressionLevel, "none">, number>> = {
  low: 0,
  medium: 1,
  high: 2,
};
/**
 * Log2 of the largest body that the link machine compresses, and so of the largest window that a
 * zstd frame may request.
 */
const windowLog = 18;
/** Above this size, level 9 takes milliseconds, and would delay critical messages. */
const bestEffortBytes = 64 * 1024;
/** A body must shrink below this fraction of its size, as blocks must in ZFS and RocksDB. */
const maxRatio = 7 / 8;
/**
 * Shard batches below this size are compressed only between datacenters or at the highest level,
 * where the network is the bottleneck. They are frequent and delay every commit, and setting zstd up costs more than it saves.
 */
const smallBatchBytes = 32 * 1024;
const shardBatch = messageTypes["shards.batch"];
const serviceCall = messageTypes["service.call"];
/**
 * At level `low`, these types are compressed only between datacenters, as in Cassandra. That level
 * handles about 300 MB/s on the thread that also commits, and a datacenter's network is faster.
 */
const requestTypes: readonly number[] = [shardBatch, messageTypes["sessions.data"], serviceCall];
/**
 * The same holds for calls below this size at level `medium`. Setting zstd up on both
 * ends takes as long as the rest of such a call.
 */
const smallCallBytes = 8 * 1024;
/** A link with longer round trips is distant or congested, and compresses those types too. In ms. */
const slowRoundTripMs = 50;
/**
 * A link that has had a shorter round trip is on a local network, in ms. If its long ones vary, they
 * come from a busy process, which compression would make busier.
 */
const localRoundTripMs = 2;
/** Consecutive round trips are steady if they differ by less than this share. */
const steadyShare = 0.1;
/** Consecutive failures to shrink after which a message type is skipped. */
const maxFailures = 4;
/** A body above this size, one default slice, is charged to the input budget as expensive. */
const largeBytes = 64 * 1024;
/** The initial and the maximum number of bodies that are skipped. */
const initialSkip = 16;
const maxSkip = 1024;
/** The size of the sample on which a large body is tried after a failure. */
const sampleBytes = 4096;
/** The number of message types tracked separately. Further types share one entry. */
const maxTypes = 64;
/** Queue sizes above which the network counts as the bottleneck, and below which the CPU does. */
const backlogBytes = 256 * 1024;
const idleBytes = 16 * 1024;
/** A level change needs this many equal observations, and this much time since the last change. */
const run = 32;
const stepMs = 1000;

/** True if this runtime has zstd. */
export const zstdAvailable: boolean = typeof zstdCompressSync === "function" &&
  typeof zstdDecompressSync === "function";

/** The algorithms that this process supports. A link offers LZ4 and Snappy only if configured. */
export const availableCompressions: readonly string[] = [
  ...zstdAvailable ? ["zstd"] : [],
  ...blockCodecNames,
  "none",
];

/** Compression counters, for one link or for all links of a node. */
export interface CompressionCounters {
  /** The original size of the bodies that were sent compressed. */
  bytesBefore: number;
  /** Their compressed size. */
  bytesAfter: number;
  /** The size of the compressed bodies received. */
  bytesReceived: number;
  /** Their size after decompression. */
  bytesExpanded: number;
  /** The number of bodies over the threshold that were sent uncompressed. */
  leftAlone: number;
}

export function newCompressionCounters(): CompressionCounters {
  return { bytesBefore: 0, bytesAfter: 0, bytesReceived: 0, bytesExpanded: 0, leftAlone: 0 };
}

/** The compressor's view of its link. An adaptive level uses `now` and `backlog`. */
export interface CompressionLoad {
  /** Monotonic time in ms. */
  now(): number;
  /** Bytes that wait to be written. */
  backlog(): number;
  /** Called before a body is decompressed to a large size. */
  expands(): void;
}

/** The recent compression results for one message type. */
interface CompressionHistory {
  /** Consecutive bodies that did not shrink. */
  failures: number;
  /** The number of bodies still to skip. */
  resting: number;
  /** The number of bodies to skip next time. */
  rest: number;
}

/** The zstd level of one link, fixed or adapted to the link's backlog. */
class AdaptiveLevel {
  #step: number;
  readonly #highest: number;
  readonly #load: CompressionLoad | undefined;
  #more = 0;
  #less = 0;
  #changedMs = -Infinity;

  constructor(step: number, highest: number, load: CompressionLoad | undefined) {
    this.#step = step;
    this.#highest = highest;
    this.#load = load;
  }

  get level(): number {
    return steps[this.#step];
  }

  /** Samples the link's backlog, and returns the level for a body of this size. */
  levelFor(size: number): number {
    if (this.#load !== undefined) this.#observe(this.#load);
    return size > bestEffortBytes ? Math.min(this.level, 3) : this.level;
  }

  #observe(load: CompressionLoad): void {
    const waiting = load.backlog();
    this.#more = waiting >= backlogBytes ? this.#more + 1 : 0;
    this.#less = waiting <= idleBytes ? this.#less + 1 : 0;
    const to = this.#more >= run
      ? Math.min(this.#highest, this.#step + 1)
      : this.#less >= run
      ? Math.max(0, this.#step - 1)
      : this.#step;
    if (to === this.#step) return;
    const now = load.now();
    if (now - this.#changedMs < stepMs) return;
    this.#changedMs = now;
    this.#step = to;
    this.#more = this.#less = 0;
  }
}

/** The compressor of one link. */
export class LinkCompressor implements LinkCompression {
  /** The counters of this link alone. */
  readonly counters: CompressionCounters = newCompressionCounters();
  /** Time spent compressing and decompressing, in ms. Measured only if the link renegotiates. */
  cpuMs = 0;
  /** True between two datacenters. */
  isWan = false;
  /** The number of consecutive round trips that were too long for a datacenter's network. */
  #slowRoundTrips = 0;
  #isLocal = false;
  #latestRoundTripMs = 0;
  #clock: CompressionLoad | undefined;
  #algorithm: string;
  #adaptiveLevel: AdaptiveLevel;
  readonly #shared: CompressionCounters;
  readonly #types = new Map<number, CompressionHistory>();
  readonly #load: CompressionLoad | undefined;

  /**
   * @param level The profile's level.
   * @param highest The maximum for an adaptive level. If undefined, the level is fixed.
   */
  constructor(
    level: Exclude<CompressionLevel, "none">,
    shared: CompressionCounters = newCompressionCounters(),
    load?: CompressionLoad,
    highest?: Exclude<CompressionLevel, "none">,
    algorithm: string = "zstd",
  ) {
    this.#algorithm = algorithm;
    const step = stepOf[level];
    this.#adaptiveLevel = highest === undefined
      ? new AdaptiveLevel(step, step, undefined)
      : new AdaptiveLevel(step, stepOf[highest], load);
    this.#load = load;
    this.#shared = shared;
  }

  /** The current zstd level; 0 for another algorithm. */
  get level(): number {
    return this.#algorithm === "zstd" ? this.#adaptiveLevel.level : 0;
  }

  /** Notes the time that a ping has taken. */
  measured(roundTripMs: number): void {
    this.#isLocal ||= roundTripMs < localRoundTripMs;
    const isSteady = Math.abs(roundTripMs - this.#latestRoundTripMs) < steadyShare * roundTripMs;
    this.#latestRoundTripMs = roundTripMs;
    const isSlow = roundTripMs > slowRoundTripMs && (isSteady || !this.#isLocal);
    this.#slowRoundTrips = isSlow ? this.#slowRoundTrips + 1 : 0;
  }

  /** Applies a renegotiated algorithm and level to outgoing bodies. */
  use(algorithm: string, level: CompressionLevel): void {
    this.#clock = this.#load;
    this.#algorithm = algorithm;
    if (level !== "none") {
      this.#adaptiveLevel = new AdaptiveLevel(stepOf[level], stepOf[level], undefined);
    }
  }

  /** The statistics shown in the link's info. */
  get info(): {
    readonly level: number;
    readonly bytesBefore: number;
    readonly bytesAfter: number;
  } {
    const { bytesBefore, bytesAfter } = this.counters;
    return { level: this.level, bytesBefore, bytesAfter };
  }

  /** Returns the compressed body, or undefined if compression is not worthwhile. */
  compress(bytes: Uint8Array, type: number = 0): Uint8Array | undefined {
    const known = this.#historyOf(type);
    if (known.resting > 0) {
      known.resting--;
      return this.#leave();
    }
    const level = this.#adaptiveLevel.levelFor(bytes.length);
    if (this.#isFasterUncompressed(type, bytes.length, level)) return this.#leave();
    // After a failure, try a sample first.
    if (known.failures > 0 && bytes.length > 4 * sampleBytes) {
      const sample = bytes.subarray(0, sampleBytes);
      if (!isWorthCompressing(this.#deflate(sample, steps[0]), sample)) return this.#failed(known);
    }
    const smaller = this.#deflate(bytes, level, type === shardBatch ? deflateBatch : deflate);
    if (!isWorthCompressing(smaller, bytes)) return this.#failed(known);
    known.failures = 0;
    known.rest = initialSkip;
    for (const counters of [this.counters, this.#shared]) {
      counters.bytesBefore += bytes.length;
      counters.bytesAfter += smaller.length;
    }
    return smaller;
  }

  /**
   * Decompresses a body. If it does not expand to `size` bytes, this throws or returns a different
   * length.
   */
  decompress(bytes: Uint8Array, size: number, algorithm: string = "zstd"): Uint8Array {
    if (size > largeBytes) this.#load?.expands();
    const startMs = this.#clock?.now() ?? 0;
    const whole = algorithm === "zstd"
      ? inflate(bytes, size)
      : blockCodec(algorithm)!.decompress(bytes, size);
    this.cpuMs += (this.#clock?.now() ?? 0) - startMs;
    for (const counters of [this.counters, this.#shared]) {
      counters.bytesReceived += bytes.length;
      counters.bytesExpanded += whole.length;
    }
    return whole;
  }

  /** True if the network carries such a body in less time than compressing it takes. */
  #isFasterUncompressed(type: number, size: number, level: number): boolean {
    if (this.isWan || level === steps[2]) return false;
    if (type === shardBatch && size < smallBatchBytes) return true;
    // A few slow round trips may be pauses of either process.
    if (this.#slowRoundTrips >= 5) return false;
    if (level === steps[0]) return requestTypes.includes(type);
    return type === serviceCall && size < smallCallBytes && this.#algorithm === "zstd";
  }

  #deflate(bytes: Uint8Array, level: number, zstd = deflate): Uint8Array {
    const startMs = this.#clock?.now() ?? 0;
    const smaller = this.#algorithm === "zstd"
      ? zstd(bytes, level)
      : blockCodec(this.#algorithm)!.compress(bytes) ?? bytes;
    this.cpuMs += (this.#clock?.now() ?? 0) - startMs;
    return smaller;
  }

  #historyOf(type: number): CompressionHistory {
    const key = this.#types.has(type) || this.#types.size < maxTypes ? type : -1;
    let known = this.#types.get(key);
    if (known === undefined) {
      known = { failures: 0, resting: 0, rest: initialSkip };
      this.#types.set(key, known);
    }
    return known;
  }

  #failed(known: CompressionHistory): undefined {
    known.failures++;
    if (known.failures >= maxFailures) {
      // A single further failure starts the next skip period.
      known.failures = maxFailures - 1;
      known.resting = known.rest;
      known.rest = Math.min(maxSkip, known.rest * 2);
    }
    return this.#leave();
  }

  #leave(): undefined {
    this.counters.leftAlone++;
    this.#shared.leftAlone++;
    return undefined;
  }
}

/**
 * Returns the compressor for a negotiated profile, or undefined if it has no compression.
 * @param shared The counters for all links of the node.
 */
export function compressionOf(
  { wanted, inForce }: NegotiatedProfile,
  shared: CompressionCounters,
  load: CompressionLoad,
): LinkCompressor | undefined {
  if (wanted.compression === "none") return undefined;
  if (blockCodec(inForce.compression) !== undefined) {
    return new LinkCompressor(wanted.compression, shared, load, undefined, inForce.compression);
  }
  if (inForce.compression !== "zstd") return undefined;
  switch (wanted.adaptation?.strategy) {
    case "bandwidth-based":
      return new LinkCompressor(wanted.compression, shared, load, "high");
    case "latency-based":
      // Level 9 trades time for size, which is wrong for a latency-sensitive link.
      return new LinkCompressor(
        wanted.compression === "high" ? "medium" : wanted.compression,
        shared,
        load,
        "medium",
      );
    default:
      return new LinkCompressor(wanted.compression, shared, load);
  }
}

function deflate(bytes: Uint8Array, level: number): Uint8Array {
  const options = {
    // Given the size, zstd allocates smaller tables.
    pledgedSrcSize: bytes.length,
    params: {
      [constants.ZSTD_c_compressionLevel]: level,
      [constants.ZSTD_c_windowLog]: windowLog,
    },
  };
  return plain(zstdCompressSync(bytes, options));
}

/** The shard batch, or slice of one, that this process has compressed last. */
let lastBatch: { bytes: Uint8Array; level: number; smaller: Uint8Array } | undefined;

/** Like `deflate`. A primary sends the same bytes to each backup in turn, and compresses them once. */
function deflateBatch(bytes: Uint8Array, level: number): Uint8Array {
  if (lastBatch?.level !== level || Buffer.compare(lastBatch.bytes, bytes) !== 0) {
    lastBatch = { bytes: new Uint8Array(bytes), level, smaller: deflate(bytes, level) };
  }
  return lastBatch.smaller;
}

function inflate(bytes: Uint8Array, size: number): Uint8Array {
  return plain(zstdDecompressSync(bytes, {
    maxOutputLength: Math.max(1, size),
    // With room to spare, the result is one chunk and needs no copy.
    chunkSize: Math.min(size, 1 << windowLog) + constants.Z_MIN_CHUNK,
    params: { [constants.ZSTD_d_windowLogMax]: windowLog },
  }));
}

/**
 * Converts a Buffer to a plain Uint8Array. `Buffer.slice` shares memory, but users of a body expect
 * `slice` to copy.
 */
function plain({ buffer, byteOffset, length }: Uint8Array): Uint8Array {
  return new Uint8Array(buffer, byteOffset, length);
}

function isWorthCompressing(smaller: Uint8Array, bytes: Uint8Array): boolean {
  return smaller.length < bytes.length * maxRatio;
}
