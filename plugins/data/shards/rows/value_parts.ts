/**
 * A binary diff: describes a new value as ranges of an old one, the _base_, and new bytes.
 *
 * It strips the prefix and suffix that both share. For the rest, it takes a sample of the new
 * value, an _anchor_, and searches the base for it. If the anchor is found, both sides of it are
 * compared in the same way.
 */
import { Buffer } from "node:buffer";
import { joinBytes } from "@mycnet/protocols/bytes";

/** The length of the sample by which unchanged bytes are found between two changes. */
const anchorBytes = 32;
/** A shorter change is sent whole, since a search would save too little. */
const minSearchedBytes = 4 * anchorBytes;
/** Bounds the CPU time for a value that has changed throughout. */
const maxSearches = 32;

/** New bytes, or a range of the base. */
export type Part = Uint8Array | [start: number, end: number];

/** Reverses {@linkcode partsOf}. */
export function joinParts(base: Uint8Array, parts: readonly Part[]): Uint8Array {
  return joinBytes(parts.map((it) => Array.isArray(it) ? base.subarray(...it) : it));
}

/** Returns the parts from which {@linkcode joinParts} rebuilds `value`. */
export function partsOf(base: Uint8Array, value: Uint8Array): Part[] {
  const parts: Part[] = [];
  let searches = 0;
  let baseText: string | undefined;

  /** Adds the parts of `value[from..to]`, by comparing it with `base[baseStart..baseEnd]`. */
  const compare = (baseStart: number, baseEnd: number, from: number, to: number): void => {
    let start = baseStart;
    let end = baseEnd;
    while (start < end && from < to && base[start] === value[from]) {
      start++;
      from++;
    }
    while (start < end && from < to && base[end - 1] === value[to - 1]) {
      end--;
      to--;
    }
    if (start > baseStart) parts.push([baseStart, start]);
    const anchor = to - from < minSearchedBytes ? undefined : findAnchor(start, end, from, to);
    if (anchor !== undefined) {
      compare(start, anchor.inBase, from, anchor.inValue);
      compare(anchor.inBase, end, anchor.inValue, to);
    } else if (to > from) {
      parts.push(value.subarray(from, to));
    }
    if (end < baseEnd) parts.push([end, baseEnd]);
  };

  /** Returns the positions of a sample of `value[from..to]` that `base[start..end]` has too. */
  const findAnchor = (start: number, end: number, from: number, to: number) => {
    for (const fraction of [0.5, 0.25, 0.75]) {
      searches++;
      if (searches > maxSearches) return undefined;
      const offset = Math.floor((to - from) * fraction);
      const sample = textOfBytes(value.subarray(from + offset, from + offset + anchorBytes));
      // Data may repeat, so the search starts where the sample would be after insertions alone.
      const insertedBytes = Math.max(0, to - from - (end - start));
      const earliest = Math.max(0, offset - insertedBytes);
      baseText ??= textOfBytes(base);
      const found = baseText.slice(start, end).indexOf(sample, earliest);
      if (found >= 0) return { inBase: start + found, inValue: from + offset };
    }
  };

  compare(0, base.length, 0, value.length);
  return parts;
}

/** A search in a string is native code, and many times faster than one in a `Buffer`. */
function textOfBytes({ buffer, byteOffset, length }: Uint8Array): string {
  return Buffer.from(buffer, byteOffset, length).toString("latin1");
}
