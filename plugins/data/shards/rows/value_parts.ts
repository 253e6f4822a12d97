/** Describes a value by the parts that it shares with another, its base. */
import { Buffer } from "node:buffer";
import { joinBytes } from "@mycnet/protocols/bytes";

/** The length of the sample by which unchanged bytes are found between two changes. */
const anchorBytes = 32;
/** Bounds the CPU time for a value that has changed throughout. */
const maxSearches = 32;

/** New bytes, or a range of the base. */
export type Part = Uint8Array | [start: number, end: number];

/** Reverses {@linkcode partsOf}. */
export function joinParts(base: Uint8Array, parts: readonly Part[]): Uint8Array {
  return joinBytes(parts.map((it) => Array.isArray(it) ? base.subarray(...it) : it));
}

/** Copies the ends that two ranges share, and splits the rest at a sample that both contain. */
export function partsOf(base: Uint8Array, value: Uint8Array): Part[] {
  const parts: Part[] = [];
  let searches = 0;
  let baseText: string | undefined;
  const compare = (start: number, end: number, from: number, to: number): void => {
    const first = start;
    const last = end;
    for (; start < end && from < to && base[start] === value[from]; from++) start++;
    for (; start < end && from < to && base[end - 1] === value[to - 1]; to--) end--;
    if (start > first) parts.push([first, start]);
    const split = to - from < 4 * anchorBytes ? undefined : findAnchor(start, end, from, to);
    if (split !== undefined) {
      compare(start, split[0], from, split[1]);
      compare(split[0], end, split[1], to);
    } else if (to > from) parts.push(value.subarray(from, to));
    if (end < last) parts.push([end, last]);
  };
  const findAnchor = (start: number, end: number, from: number, to: number) => {
    for (const fraction of [0.5, 0.25, 0.75]) {
      if (++searches > maxSearches) return undefined;
      const offset = Math.floor((to - from) * fraction);
      const anchor = textOfBytes(value.subarray(from + offset, from + offset + anchorBytes));
      // Data may repeat, so the search starts where insertions alone would have left the sample.
      const earliest = Math.max(0, offset - Math.max(0, to - from - (end - start)));
      baseText ??= textOfBytes(base);
      const found = baseText.slice(start, end).indexOf(anchor, earliest);
      if (found >= 0) return [start + found, from + offset] as const;
    }
  };
  compare(0, base.length, 0, value.length);
  return parts;
}

/** A search in a string is native code, and many times faster than one in a `Buffer`. */
function textOfBytes({ buffer, byteOffset, length }: Uint8Array): string {
  return Buffer.from(buffer, byteOffset, length).toString("latin1");
}
