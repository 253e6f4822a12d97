/**
 * Seeded randomness.
 *
 * One seed determines a whole run, so consumers must not disturb each other: if a plugin draws one
 * more number, the network must still lose the same packets. Every consumer therefore gets its own
 * stream from {@linkcode Random.fork}. A fork depends only on the seed and the names, never on
 * earlier draws.
 *
 * The generator is sfc32 (Chris Doty-Humphrey, PractRand): 128 bits of state, a counter that
 * guarantees a period of at least 2^32, and about 2 ns a number. Names are hashed by differently
 * keyed lanes of FNV-1a, finished by murmur3's mixer. It is not cryptographically secure.
 */
import { bindMethods } from "../core/mod.ts";

/** murmur3's finalizer: every input bit reaches every output bit. */
function mix(value: number): number {
  let h = value;
  h = Math.imul(h ^ (h >>> 16), 0x85ebca6b);
  h = Math.imul(h ^ (h >>> 13), 0xc2b2ae35);
  return (h ^ (h >>> 16)) >>> 0;
}

/** FNV-1a over UTF-16 units, keyed by its starting value. */
function hash(text: string, key: number): number {
  let h = (0x811c9dc5 ^ key) >>> 0;
  for (let i = 0; i < text.length; i++) h = Math.imul(h ^ text.charCodeAt(i), 0x01000193);
  return mix(h ^ text.length);
}

const hexDigits = "0123456789abcdef";

/** A seeded, deterministic stream of random numbers. */
export class Random {
  static {
    bindMethods(this);
  }

  readonly #origin: string;
  #a: number;
  #b: number;
  #c: number;
  #counter = 1;

  /**
   * Creates a stream.
   * @param seed any number or string; `1` and `"1"` give the same stream.
   */
  constructor(seed: number | string) {
    this.#origin = String(seed);
    this.#a = hash(this.#origin, 0x243f6a88);
    this.#b = hash(this.#origin, 0x85a308d3);
    this.#c = hash(this.#origin, 0x13198a2e);
    for (let i = 0; i < 12; i++) this.u32(); // Spreads the seed over the whole state.
  }

  /** Returns an independent named stream. The same name always gives the same stream. */
  fork(name: string): Random {
    return new Random(`${this.#origin}/${name}`);
  }

  /** A whole number in [0, 2^32). */
  u32(): number {
    const sum = (this.#a + this.#b + this.#counter) | 0;
    this.#counter = (this.#counter + 1) | 0;
    this.#a = this.#b ^ (this.#b >>> 9);
    this.#b = (this.#c + (this.#c << 3)) | 0;
    this.#c = (((this.#c << 21) | (this.#c >>> 11)) + sum) | 0;
    return sum >>> 0;
  }

  /** A number in [0, 1) with 53 random bits, like `Math.random()`. */
  float(): number {
    return ((this.u32() >>> 5) * 67108864 + (this.u32() >>> 6)) / 9007199254740992;
  }

  /** A whole number in [0, bound). @throws RangeError unless `bound` is a whole number in [1, 2^32]. */
  below(bound: number): number {
    if (!Number.isInteger(bound) || bound < 1 || bound > 4294967296) {
      throw new RangeError(`bound must be a whole number from 1 to 2^32, not ${bound}`);
    }
    return Math.floor(this.u32() / 4294967296 * bound);
  }

  /** Returns true with the given probability. 0 and 1 consume no randomness. */
  chance(probability: number): boolean {
    if (probability <= 0) return false;
    if (probability >= 1) return true;
    return this.float() < probability;
  }

  /** Returns a random item. @throws RangeError if `items` is empty. */
  pick<T>(items: readonly T[]): T {
    return items[this.below(items.length)]!;
  }

  /** Random bytes. */
  bytes(length: number): Uint8Array<ArrayBuffer> {
    const bytes = new Uint8Array(length);
    for (let i = 0; i < length; i += 4) {
      const word = this.u32();
      for (let j = i; j < length && j < i + 4; j++) bytes[j] = word >>> ((j - i) * 8);
    }
    return bytes;
  }

  /** `digits` random lower-case hexadecimal digits. */
  hex(digits: number): string {
    let text = "";
    while (text.length < digits) text += hexDigits[this.u32() >>> 28];
    return text;
  }
}

/** The cap on sampled delays: 60 s, so that a heavy tail cannot stall a run. */
export const maxDelayMs = 60_000;

/** A delay or a distribution of delays, in milliseconds. */
export type Delay =
  /** A constant delay. */
  | { readonly kind: "constant"; readonly ms: number }
  /** Uniformly distributed between the two bounds. */
  | { readonly kind: "uniform"; readonly minMs: number; readonly maxMs: number }
  /** At least `minMs` and `meanMs` on average, with an exponential tail. Models queueing. */
  | { readonly kind: "exponential"; readonly minMs: number; readonly meanMs: number }
  /**
   * Log-normal with median `medianMs`; `sigma` (say 0.1 to 1) sets the tail. Models the internet.
   */
  | { readonly kind: "lognormal"; readonly medianMs: number; readonly sigma: number };

/** Draws one delay in ms. */
export function sample(delay: Delay, random: Random): number {
  const ms = draw(delay, random);
  return Math.min(maxDelayMs, Math.max(0, ms));
}

/** Returns the median of a delay distribution, in ms. */
export function medianOf(delay: Delay): number {
  switch (delay.kind) {
    case "constant":
      return delay.ms;
    case "uniform":
      return (delay.minMs + delay.maxMs) / 2;
    case "exponential":
      return delay.minMs + Math.max(0, delay.meanMs - delay.minMs) * Math.LN2;
    case "lognormal":
      return delay.medianMs;
  }
}

function draw(delay: Delay, random: Random): number {
  switch (delay.kind) {
    case "constant":
      return delay.ms;
    case "uniform":
      return delay.minMs + (delay.maxMs - delay.minMs) * random.float();
    case "exponential":
      return delay.minMs - Math.max(0, delay.meanMs - delay.minMs) * Math.log(1 - random.float());
    case "lognormal": {
      // The Box-Muller transform: two uniform draws give one normal draw.
      const radius = Math.sqrt(-2 * Math.log(1 - random.float()));
      return delay.medianMs *
        Math.exp(delay.sigma * radius * Math.cos(2 * Math.PI * random.float()));
    }
  }
}
