/**
 * Finds a field of an update that its schema would convert a second time.
 *
 * The update function gets the schema's output, and what it changes is saved as input. With a
 * transform from euros to cents, `price + 1` on 500 would then read as 50100.
 */
import { isDeepStrictEqual } from "node:util";
import { parseValue, type Schema } from "../../../../core/mod.ts";
import { entriesOf, kindOf, type Path } from "../../../shared/records/containers.ts";
import { snapshotOf } from "./snapshot.ts";

/** One place of a value. */
interface Versions {
  /** As the update function has returned it. */
  readonly returned: unknown;
  /** As it is about to be saved. */
  readonly input: unknown;
  /** As a read would parse it. */
  readonly output: unknown;
}

/**
 * Returns the path of a value that would be converted again, if there is one.
 *
 * A value is suspect if it reads differently than it was returned. It passes if it reads as another
 * type, because it was no output then. It also passes if its output parses to itself, as after `trim`.
 */
export async function convertedAgain(
  schema: Schema<unknown, unknown>,
  returned: unknown,
  input: unknown,
): Promise<Path | undefined> {
  const first = await parseValue(schema, input);
  if (first.issues !== undefined || isDeepStrictEqual(first.value, returned)) return undefined;
  const suspects = new Map<Path, unknown>();
  const trial = withOutputs({ returned, input, output: first.value }, [], suspects);
  if (suspects.size === 0) return undefined;
  const second = await parseValue(schema, trial);
  if (second.issues !== undefined) return suspects.keys().next().value;
  const parts = new Map<unknown, Map<unknown, unknown>>();
  const partOf = (value: unknown, key: unknown): unknown =>
    parts.getOrInsertComputed(value, partsOf).get(key);
  return suspects.keys().find((path) =>
    !isDeepStrictEqual(path.reduce(partOf, second.value), suspects.get(path))
  );
}

/** Returns the input with the output of each suspect value, which it adds to `suspects`. */
function withOutputs(versions: Versions, path: Path, suspects: Map<Path, unknown>): unknown {
  const { returned, input, output } = versions;
  if (typeOf(returned) !== typeOf(output) || typeOf(input) !== typeOf(output)) return input;
  const kind = kindOf(input);
  if (kind === undefined) {
    if (isDeepStrictEqual(returned, output) || !isDeepStrictEqual(returned, input)) return input;
    suspects.set(path, output);
    return output;
  }
  const returnedParts = partsOf(returned);
  const outputParts = partsOf(output);
  const isList = kind === "array" || kind === "set";
  if (isList && isSelection(outputParts, returnedParts)) return input;
  const outputKeys = [...outputParts.keys()];
  const parts = [...entriesOf(input)].map(([given, part], at): [unknown, unknown] => {
    const isRenamed = returnedParts.has(given) && !outputParts.has(given) &&
      isConvertedKey(given, outputKeys[at]);
    const key = isRenamed ? outputKeys[at] : given;
    const inner = { returned: returnedParts.get(given), input: part, output: outputParts.get(key) };
    if (isRenamed) suspects.set([...path, key], inner.output);
    return [key, withOutputs(inner, [...path, key], suspects)];
  });
  if (kind === "object") return Object.fromEntries(parts);
  if (kind === "map") return new Map(parts);
  // The schema may have filtered the items.
  const items = parts.slice(0, outputParts.size).map(([, it]) => it);
  return kind === "set" ? new Set(items) : items;
}

/** True if the schema has only sorted or filtered a list's items. */
function isSelection(output: Map<unknown, unknown>, returned: Map<unknown, unknown>): boolean {
  const digests = new Set(returned.values().map((it) => snapshotOf(it).digest));
  return output.values().every((it) => digests.has(snapshotOf(it).digest));
}

/** True if a key looks like another one with a prefix, in another case, or trimmed. */
function isConvertedKey(given: unknown, key: unknown): boolean {
  if (typeof given !== "string" || typeof key !== "string") return false;
  return key.toLowerCase().includes(given.trim().toLowerCase());
}

function partsOf(value: unknown): Map<unknown, unknown> {
  return new Map(kindOf(value) === undefined ? [] : entriesOf(value));
}

function typeOf(value: unknown): string {
  return kindOf(value) ?? Object.prototype.toString.call(value);
}
