/** Snapshots of values, to tell later which parts a program has changed or mutated. */
import { inspect } from "node:util";
import { type ContainerKind, entriesOf, kindOf } from "../../../shared/records/containers.ts";

/** The state of a value at one moment. */
export interface Snapshot {
  /** The live value, which may have been mutated since. */
  readonly value: unknown;
  readonly kind: ContainerKind | undefined;
  /** Equal for equal values. */
  readonly digest: string;
  readonly children: ReadonlyMap<unknown, Snapshot>;
}

const noChildren: ReadonlyMap<unknown, Snapshot> = new Map();
const whole = { depth: 32, maxArrayLength: null, maxStringLength: null, breakLength: Infinity };

/**
 * Takes a snapshot.
 * @param identities numbers class instances, whose private state cannot be compared. With it, two
 * instances are equal only if they are the same object.
 */
export function snapshotOf(value: unknown, identities?: Map<unknown, number>): Snapshot {
  const ancestors = new Set<unknown>();
  const take = (value: unknown): Snapshot => {
    const kind = kindOf(value);
    if (kind === undefined || ancestors.has(value)) {
      return {
        value,
        kind: undefined,
        digest: leafDigest(value, identities),
        children: noChildren,
      };
    }
    ancestors.add(value);
    const children = new Map<unknown, Snapshot>();
    const parts: string[] = [];
    for (const [key, child] of entriesOf(value)) {
      const snapshot = take(child);
      children.set(key, snapshot);
      parts.push(
        kind === "array" || kind === "set"
          ? snapshot.digest
          : `${leafDigest(key)}:${snapshot.digest}`,
      );
    }
    ancestors.delete(value);
    return { value, kind, digest: `${kind}(${parts.join()})`, children };
  };
  return take(value);
}

function leafDigest(value: unknown, identities?: Map<unknown, number>): string {
  if (typeof value === "string") return JSON.stringify(value);
  if (typeof value === "number") return Object.is(value, -0) ? "-0" : `${value}`;
  if (value instanceof Uint8Array) return `bytes(${value.toBase64()})`;
  const text = inspect(value, whole);
  const isOpaque = Object(value) === value && !(value instanceof Date);
  if (!isOpaque || identities === undefined) return text;
  if (!identities.has(value)) identities.set(value, identities.size);
  return `${identities.get(value)}@${text}`;
}
