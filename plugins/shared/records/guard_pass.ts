/** What the guards of a schema share during one parse. See stored_values.ts. */
import { isDeepStrictEqual } from "node:util";
import type { z } from "zod";
import { settled, type Steps } from "./eventual.ts";
import type { ZodSchema } from "./zod_structure.ts";

export type Payload = z.core.ParsePayload;

/** The stored state that a value was made from. */
export interface Basis {
  readonly stored: unknown;
  /** The top-level fields that a caller has sent as input, which are transformed in any case. */
  readonly inputFields?: readonly string[] | undefined;
  /** True if an earlier schema has stored it, which may have lacked a transform. */
  readonly isMigrated?: boolean | undefined;
  /** True if the caller's own schema has accepted the new values, which may be another version. */
  readonly isValidated?: boolean | undefined;
}

/** What zod passes from one part of a schema to the next. */
export interface Pass extends z.core.ParseContextInternal {
  /**
   * `check` takes every value for a stored one. `probe` also runs the transforms of objects.
   * `findCaught` runs no transform, and reports each value that a catch would replace as an issue.
   */
  readonly mode: "collect" | "edit" | "check" | "probe" | "findCaught";
  readonly basis?: Basis;
  /** The stored state without `inputFields`. */
  readonly unchanged?: unknown;
  /** By guard. */
  readonly storedValues?: Map<object, StoredValues>;
}

/** The values that a stored state has at one guard. */
class StoredValues {
  readonly objects: unknown[] = [];
  readonly #scalars = new Set<unknown>();

  add(value: unknown): void {
    if (typeof value === "object") this.objects.push(value);
    else this.#scalars.add(value);
  }

  has(value: unknown): boolean {
    if (typeof value !== "object") return this.#scalars.has(value);
    return this.objects.some((it) => isDeepStrictEqual(it, value));
  }

  /** Returns the object that has the most fields in common with a changed one. */
  closestTo(value: unknown): unknown {
    const common = (stored: unknown): number =>
      Object.entries(Object(stored))
        .filter(([name, it]) => isDeepStrictEqual(it, Object(value)[name])).length;
    const counts = this.objects.map(common);
    return this.objects[counts.indexOf(counts.reduce((a, b) => Math.max(a, b), 0))];
  }
}

/** Notes a guard's stored value. Its issue makes a union try its other options too, for theirs. */
export function collect(guard: object, value: unknown, pass: Pass): Payload {
  pass.storedValues!.getOrInsertComputed(guard, () => new StoredValues()).add(value);
  return { value, issues: [{ code: "custom", input: value }] };
}

/** Parses a value with a part of a guarded schema. */
export function run(schema: ZodSchema, value: unknown, pass: Pass): Steps<Payload> {
  return settled(schema._zod.run({ value, issues: [] }, pass));
}
