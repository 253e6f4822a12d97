/**
 * An index as data, with which any host can maintain it without the application's code.
 *
 * Versions of the code may see different values in the same stored state, because they migrate it
 * or fill in defaults.
 */
import { followPath, type IndexDefinition, type SessionDefinition } from "../../../../core/mod.ts";
import { fillDefaults } from "../../../shared/records/state_defaults.ts";

/** What the shards record of an index. */
export interface IndexSpec {
  /** Identifies the index. A definition with other fields is another index, whatever its name. */
  readonly signature: string;
  readonly name: string;
  readonly on: readonly string[];
  readonly orderBy: string | undefined;
  readonly unique: boolean;
  readonly plaintextOrder: boolean;
  /** The highest version of any code that has declared the index. */
  readonly stateVersion: number;
  /** The paths whose absence a default may fill with an indexed value. */
  readonly defaulted: readonly string[];
  /** See `IndexDefinition.unchangedSince`. */
  readonly unchangedSince?: number | undefined;
}

const specsByDefinition = new WeakMap<SessionDefinition, readonly IndexSpec[]>();

/** Returns the indexes that a definition declares. */
export function specsOf(definition: SessionDefinition): readonly IndexSpec[] {
  return specsByDefinition.getOrInsertComputed(definition, () => {
    const declared = Object.entries(definition.session.indexes ?? {});
    return declared.map(([name, index]) => specOf(definition, name, index));
  });
}

function specOf(definition: SessionDefinition, name: string, index: IndexDefinition): IndexSpec {
  const { on, orderBy, unique = false, plaintextOrder = false } = index;
  const fields = orderBy === undefined ? on : [...on, orderBy];
  return {
    signature: JSON.stringify([name, on, orderBy ?? null, unique]),
    name,
    on: [...on],
    orderBy,
    unique,
    plaintextOrder,
    stateVersion: definition.session.stateVersion ?? 1,
    defaulted: [...new Set(fields.flatMap((it) => defaultedPaths(definition, it)))],
    unchangedSince: index.unchangedSince,
  };
}

/** Returns the prefixes of a field's path that may have a default. A wrong one only costs time. */
function defaultedPaths({ session: { state } }: SessionDefinition, field: string): string[] {
  const names = field.split(".");
  const steps = followPath(state, "input", field);
  // Not every schema shows its defaults, so it is tried on a state that ends before each part.
  const isFilled = (depth: number): boolean => {
    const innermost = {};
    const parents = names.slice(0, depth);
    fillDefaults(
      state,
      parents.reduceRight<object>((inner, name) => ({ [name]: inner }), innermost),
    );
    return Object.hasOwn(innermost, names[depth]);
  };
  return names.flatMap((_, depth) =>
    steps[depth].hasDefault || isFilled(depth) ? names.slice(0, depth + 1).join(".") : []
  );
}

/** How one version of the code sees the states in an index. */
export type StateLevel = Pick<IndexSpec, "stateVersion" | "defaulted" | "unchangedSince">;

/**
 * True if the level of `spec` is at least as new as `other`: in its version, or else in its
 * defaults.
 */
export function covers(spec: StateLevel, other: StateLevel): boolean {
  if (spec.stateVersion !== other.stateVersion) return spec.stateVersion > other.stateVersion;
  return other.defaulted.every((it) => spec.defaulted.includes(it));
}

/** Combines two records of one index. Returns `spec` itself if `other` adds nothing. */
export function mergeSpecs(spec: IndexSpec, other: IndexSpec): IndexSpec {
  const plaintextOrder = spec.plaintextOrder || other.plaintextOrder;
  if (covers(spec, other)) {
    return plaintextOrder === spec.plaintextOrder ? spec : { ...spec, plaintextOrder };
  }
  const earlier = spec.stateVersion === other.stateVersion ? spec.defaulted : [];
  return { ...other, plaintextOrder, defaulted: [...new Set([...earlier, ...other.defaulted])] };
}

/** Names an index in messages. */
export function labelOf(type: string, { name }: Pick<IndexSpec, "name">): string {
  return `the index "${name}" of "${type}"`;
}

/** The level of a caller that sees states as they are stored, such as an operator. */
export const asStored: StateLevel = { stateVersion: 0, defaulted: [] };

/** Returns the level at which a definition's code sees an index. */
export function levelIn(definition: SessionDefinition, { signature }: IndexSpec): StateLevel {
  return specsOf(definition).find((it) => it.signature === signature) ?? asStored;
}

/** Returns why an index must not be on a disk that has a state key, if it must not. */
export function plaintextProblem(type: string, spec: IndexSpec): string | undefined {
  if (spec.orderBy === undefined || spec.plaintextOrder) return undefined;
  return `${labelOf(type, spec)} stores the values of "${spec.orderBy}" unencrypted`;
}
