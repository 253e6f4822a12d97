/**
 * Readers and writers that are compiled for one shape, which is the list of a map's keys.
 *
 * Generic code stores and loads `map[key]` for all objects in one place, which V8 cannot specialize,
 * and it handles each key as a string. Compiled code has its keys as constants. It reads and writes
 * the same bytes.
 *
 * A peer chooses the keys, so only short identifiers reach the source text. Where code generation is
 * forbidden, nothing is compiled.
 */

/** The most keys of a compiled shape. */
export const maxShapeKeys = 64;
/** The size of a {@linkcode ShapeCache}, a power of two. */
export const shapeSlots = 512;
/** One in so many generic maps is sampled. It is prime, so that shapes which alternate all are. */
const samplePeriod = 13;
/** The samples of a shape after which a slot compiles for the first time. */
const firstThreshold = 8;
/** A candidate is replaced after so many samples in a row of other shapes. */
const maxCandidateMisses = 8;
/** An identifier that fits a fixstr. */
const identifier = /^[A-Za-z_$][\w$]{0,30}$/;

/** The decoder, as a compiled reader sees it. */
export interface ShapeSource {
  /** The offset of the next byte. */
  at: number;
  /** Reads a value. */
  value(depth: number): unknown;
  /** Finishes a map whose keys differ from a shape's after `read` entries, which have `values`. */
  finishMap(keys: readonly string[], values: unknown[], read: number, depth: number): object;
}

/** The encoder, as a compiled writer sees it. */
export interface ShapeTarget {
  /** The offset of the next byte. */
  at: number;
  /** Returns the buffer, with room for so many more bytes. */
  room(bytes: number): DataView;
  /** Writes a value. */
  value(value: unknown, depth: number): void;
}

/** Reads the entries of a map that has as many keys as the shape. `depth` is that of its values. */
export type ShapeReader = (
  source: ShapeSource,
  bytes: Uint8Array,
  depth: number,
  slot: ShapeSlot<ShapeReader>,
) => object;
/** Writes the entries of a map that has the shape. `depth` is that of its values. */
export type ShapeWriter = (target: ShapeTarget, map: object, depth: number) => void;
/** Returns the code for some keys, or undefined if code generation is forbidden. */
export type Compile<Code> = (keys: readonly string[]) => Code | undefined;

/** Returns the reader of a shape. */
export function compileReader(keys: readonly string[]): ShapeReader | undefined {
  const values = keys.map((_, at) => `v${at}`);
  const steps = keys.map((key, at) => {
    const bytes = bytesOf(key);
    const differs = bytes.map((it, offset) => `bytes[at + ${offset}] !== ${it}`).join(" || ");
    return `at = source.at;
      if (${differs}) break known;
      source.at = at + ${bytes.length};
      v${at} = source.value(depth);
      read++;`;
  });
  // V8 may pretenure an object literal, but not the objects of a constructor.
  return evaluate(`
    function Shape(${values}) { ${keys.map((key, at) => `this.${key} = v${at};`).join("")} }
    Shape.prototype = Object.prototype;
    const keys = ${JSON.stringify(keys)};
    return (source, bytes, depth, slot) => {
      let at, read = 0, ${values};
      known: { ${steps.join("")} return new Shape(${values}); }
      const map = source.finishMap(keys, [${values}], read, depth);
      slot.countMiss(map);
      return map;
    };`);
}

/** Returns the writer of a shape. It writes a key in words, which may reach beyond its end. */
export function compileWriter(keys: readonly string[]): ShapeWriter | undefined {
  const steps = keys.map((key) => {
    const bytes = bytesOf(key);
    const stores: string[] = [];
    for (let offset = 0; offset < bytes.length; offset += 4) {
      const [a = 0, b = 0, c = 0, d = 0] = bytes.slice(offset);
      stores.push(`view.setInt32(at + ${offset}, ${a | b << 8 | c << 16 | d << 24}, true);`);
    }
    return `view = target.room(${4 * stores.length});
      at = target.at;
      ${stores.join("")}
      target.at = at + ${bytes.length};
      target.value(map.${key}, depth);`;
  });
  return evaluate(`return (target, map, depth) => { let at, view; ${steps.join("")} };`);
}

/** Returns the encoding of an identifier. */
function bytesOf(key: string): number[] {
  return [0xa0 + key.length, ...Array.from(key, (it) => it.charCodeAt(0))];
}

function evaluate<Code>(body: string): Code | undefined {
  try {
    return new Function(`"use strict"; ${body}`)() as Code;
  } catch (error) {
    if (error instanceof EvalError) return undefined;
    throw error;
  }
}

/** True if two lists have the same keys in the same order. */
export function sameKeys(a: readonly string[], b: readonly string[]): boolean {
  if (a.length !== b.length) return false;
  for (let at = 0; at < a.length; at++) if (a[at] !== b[at]) return false;
  return true;
}

/**
 * The compiled shape of all maps with one hash.
 *
 * A shape must recur to be compiled, so keys that always differ compile nothing. It then replaces
 * the slot's code, and the next one must recur twice as often. So the compilations grow only with
 * the logarithm of the traffic, and a shape that is in use always gets its slot back.
 */
export class ShapeSlot<Code> {
  /** The shape of `code`. It is empty while there is none. */
  keys: readonly string[] = [];
  code: Code | undefined = undefined;
  readonly #compile: Compile<Code>;
  #untilSample = samplePeriod;
  #threshold = firstThreshold;
  #candidate: readonly string[] = [];
  #sightings = 0;
  #misses = 0;

  constructor(compile: Compile<Code>) {
    this.#compile = compile;
  }

  /** Counts a map of up to {@linkcode maxShapeKeys} keys that `code` did not fit. */
  countMiss(map: object): void {
    this.#untilSample--;
    if (this.#untilSample > 0) return;
    this.#untilSample = samplePeriod;
    const keys = Object.keys(map);
    if (sameKeys(keys, this.#candidate)) {
      this.#misses = 0;
      this.#sightings++;
      if (this.#sightings >= this.#threshold) this.#promote();
      return;
    }
    this.#misses++;
    const isCandidateInUse = this.#sightings > 0 && this.#misses < maxCandidateMisses;
    if (isCandidateInUse || !isCompilable(keys)) return;
    this.#candidate = keys;
    this.#sightings = 1;
    this.#misses = 0;
  }

  #promote(): void {
    this.code = this.#compile(this.#candidate);
    this.keys = this.code === undefined ? [] : this.#candidate;
    this.#sightings = 0;
    this.#threshold *= 2;
  }
}

function isCompilable(keys: readonly string[]): boolean {
  return keys.every((it) => identifier.test(it) && it !== "__proto__");
}

/** A fixed number of slots, by a hash of the keys. */
export class ShapeCache<Code> {
  readonly #slots: ShapeSlot<Code>[];

  constructor(compile: Compile<Code>) {
    this.#slots = Array.from({ length: shapeSlots }, () => new ShapeSlot(compile));
  }

  /** Returns the slot of a hash. */
  slotOf(hash: number): ShapeSlot<Code> {
    return this.#slots[hash & shapeSlots - 1]!;
  }
}
