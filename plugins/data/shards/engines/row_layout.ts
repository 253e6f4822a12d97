/** Stores objects without their field names, which would be half of a small row. */

/** Converts between an object and an array: a bit mask of the defined fields, then their values. */
export class RowLayout<T> {
  /** The start of the keys of its rows. */
  readonly prefix: string;
  /** The name of each bit's field, and the reverse. */
  readonly #names: string[] = [];
  readonly #bits = new Map<string, number>();

  /** @param bits each field's bit, up to 31. They are part of the stored format. */
  constructor(prefix: string, bits: Readonly<Record<keyof T, number>>) {
    this.prefix = prefix;
    for (const [name, bit] of Object.entries<number>(bits)) {
      if (bit in this.#names) throw new RangeError(`${name} has the bit of ${this.#names[bit]}`);
      this.#names[bit] = name;
      this.#bits.set(name, bit);
    }
  }

  pack(object: unknown): unknown[] {
    const fields = object as Record<string, unknown>;
    let mask = 0;
    let length = 1;
    // Looping over the present fields is far cheaper than looking up all names, as most are absent.
    for (const name in fields) {
      const bit = fields[name] === undefined ? undefined : this.#bits.get(name);
      if (bit === undefined) continue;
      mask |= 1 << bit;
      length++;
    }
    const packed = new Array<unknown>(length);
    packed[0] = mask;
    for (let bit = 0, at = 1; at < length; bit++) {
      if (mask & (1 << bit)) packed[at++] = fields[this.#names[bit]];
    }
    return packed;
  }

  unpack(packed: readonly unknown[]): unknown {
    const object: Record<string, unknown> = {};
    const mask = Number(packed[0]);
    for (let bit = 0, at = 1; bit < this.#names.length; bit++) {
      if (mask & (1 << bit)) object[this.#names[bit]] = packed[at++];
    }
    return object;
  }
}
