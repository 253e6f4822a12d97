/**
 * Keeps a `.catch` from replacing a stored value that a caller only writes back.
 *
 * Old code reads the new "banned", changes another field, and puts the record. That is input, so its
 * catch would store the fallback. The caller and the host each note where their catches have acted,
 * and the host restores the values that the record already had there.
 */
import { isDeepStrictEqual } from "node:util";
import { isPlain } from "../../../core/mod.ts";

/** The place of a value in a record. A number is a position in a list. */
export type ValuePath = readonly (string | number)[];

/** Returns `parsed` with the values of `sent` that were caught, and that `stored` has too. */
export function withValuesWrittenBack(
  parsed: unknown,
  sent: unknown,
  stored: unknown,
  caught: readonly ValuePath[],
): unknown {
  let restored = parsed;
  for (const path of caught) {
    const value = path.reduce((part: unknown, key) => Object(part)[key], sent);
    if (value !== undefined && holds(stored, path, value)) {
      restored = withValue(restored, path, value);
    }
  }
  return restored;
}

/** Items move, so any position of a list counts. */
function holds(stored: unknown, [key, ...rest]: ValuePath, value: unknown): boolean {
  if (key === undefined) return isDeepStrictEqual(stored, value);
  if (Array.isArray(stored)) return stored.some((it) => holds(it, rest, value));
  return isPlain(stored) && Object.hasOwn(stored, key) && holds(stored[key], rest, value);
}

/** Returns a copy, since a schema may freeze its output. It adds no field and no item. */
function withValue(parsed: unknown, [key, ...rest]: ValuePath, value: unknown): unknown {
  if (key === undefined) return value;
  if (Array.isArray(parsed)) {
    return parsed.map((it, at) => at === key ? withValue(it, rest, value) : it);
  }
  if (!isPlain(parsed) || !Object.hasOwn(parsed, key)) return parsed;
  return { ...parsed, [key]: withValue(parsed[key], rest, value) };
}
