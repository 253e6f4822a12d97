/** Finds the keys that come twice in a file, in a fixed amount of memory. */
import { isPlain } from "../../../core/mod.ts";

/** The keys beyond these are compared with the earlier ones, but not remembered. */
const maxKeys = 1_500_000;
const slots = 2 ** 21;
/** Together, the two hashes of a key have 64 bits. */
const multipliers = [0x9e3779b1, 0x85ebca6b] as const;

/** The last accepted line with the same key. */
export interface Repeat {
  readonly earlier: number;
  readonly isSameState: boolean;
}

/** A hash table of the keys of a file. It takes 32 MiB. */
export class SeenKeys {
  readonly #hashes = new Int32Array(slots);
  readonly #checks = new Int32Array(slots);
  readonly #states = new Int32Array(slots);
  /** 0 in a free slot. */
  readonly #lines = new Uint32Array(slots);
  readonly #keeps: "first" | "last";
  #size = 0;

  /** @param keeps which line of a key the import stores. */
  constructor(keeps: "first" | "last") {
    this.#keeps = keeps;
  }

  /** Notes the line of a session, and returns the one that it repeats. */
  add(number: number, text: string): Repeat | undefined {
    const { key, state } = sessionOf(text);
    if (typeof key !== "string") return undefined;
    const hash = hashOf(key, multipliers[0]);
    const check = hashOf(key, multipliers[1]);
    const slot = this.#slotOf(hash, check);
    const earlier = this.#lines[slot];
    const checksum = checksumOf(state);
    const isSameState = this.#states[slot] === checksum;
    const isNew = earlier === 0;
    if (isNew ? this.#size < maxKeys : this.#keeps === "last") {
      this.#hashes[slot] = hash;
      this.#checks[slot] = check;
      this.#states[slot] = checksum;
      this.#lines[slot] = number;
      if (isNew) this.#size++;
    }
    return isNew ? undefined : { earlier, isSameState };
  }

  #slotOf(hash: number, check: number): number {
    for (let slot = (hash >>> 0) % slots;; slot = (slot + 1) % slots) {
      if (this.#lines[slot] === 0) return slot;
      if (this.#hashes[slot] === hash && this.#checks[slot] === check) return slot;
    }
  }
}

/** The cluster says what is wrong with a bad line. */
function sessionOf(text: string): { key?: unknown; state?: unknown } {
  try {
    return Object(JSON.parse(text));
  } catch {
    return {};
  }
}

function hashOf(text: string, multiplier: number, seed: number = text.length): number {
  let hash = seed;
  for (let at = 0; at < text.length; at++) {
    hash = Math.imul(hash ^ text.charCodeAt(at), multiplier);
    hash ^= hash >>> 15;
  }
  return hash;
}

/** The order of an object's members does not matter. The cluster refuses what is nested deeper. */
function checksumOf(json: unknown, depth = 0): number {
  if (depth > 1000) return 0;
  const [multiplier] = multipliers;
  if (!isPlain(json) && !Array.isArray(json)) return hashOf(`${typeof json}${json}`, multiplier);
  let sum = Array.isArray(json) ? 1 : 2;
  for (const [name, value] of Object.entries(json)) {
    sum = (sum + hashOf(`${name}:`, multiplier, checksumOf(value, depth + 1))) | 0;
  }
  return sum;
}
